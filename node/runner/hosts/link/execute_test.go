package link

import (
	"archive/tar"
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/command"
	"workmanager/node/runner/fileglob"
)

// cannedShell is a transport to a host that answers every request with the same bytes.
type cannedShell struct {
	*io.PipeReader
	*io.PipeWriter
}

func (s cannedShell) stop(bool)    { _ = errors.Join(s.PipeReader.Close(), s.PipeWriter.Close()) }
func (cannedShell) stderr() []byte { return nil }
func (cannedShell) exitCode() int  { return 0 }

func cannedHost(t *testing.T, response []byte) *Host {
	stdin, toHost := io.Pipe()
	fromHost, stdout := io.Pipe()
	go func() {
		script := make([]byte, 64<<10)
		n, _ := stdin.Read(script) // connect fails after an error
		fmt.Fprintf(stdout, "%s ready {}\n", regexp.MustCompile(`workmanager-[A-Z2-7]{26}`).Find(script[:n]))
		server := &http.Server{Protocols: unencryptedHTTP2(), Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(response) })}
		_ = server.Serve(&connListener{conn: newPipeConn(t.Context(), bufio.NewReader(stdin), stdout)}) // ends with the test
	}()
	h, err := connect(t.Context(), cannedShell{fromHost, toHost}, testVersion, func(bool) {})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// returning returns a response with some stdout and an archive of one entry.
func returning(t testing.TB, h tar.Header) []byte {
	b := bytes.NewBuffer(append(appendFrame(nil, frameStdout, []byte("out")), encodeMessage(outcome{HasFiles: true})...))
	archive := tar.NewWriter(b)
	if err := archive.WriteHeader(&h); err != nil {
		t.Fatal(err)
	}
	_, _ = archive.Write(make([]byte, h.Size)) // Close reports the error
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

type receiverFunc func(name string, content io.Reader) error

func (f receiverFunc) Save(r Returned, content io.Reader) error { return f(r.Name, content) }

// executeCanned runs a job that returns res/*, and returns the names that were saved.
func executeCanned(t *testing.T, response []byte) (saved []string, _ error) {
	result, err := cannedHost(t, response).Execute(t.Context(), Request{
		MaxOutput: 1000,
		Job: Job{Return: []fileglob.Pattern{{Glob: "res/*"}}, Receiver: receiverFunc(func(name string, content io.Reader) error {
			_, err := io.Copy(io.Discard, content)
			if err == nil {
				saved = append(saved, name)
			}
			return err
		})},
	})
	result.Close()
	return saved, err
}

func TestExecute_acceptsOnlyFilesAndDirectoriesThatMatch(t *testing.T) {
	for _, tc := range []struct {
		header     tar.Header
		isAccepted bool
	}{
		{tar.Header{Name: "res/a", Size: 3}, true},
		{tar.Header{Name: "res/dir/a"}, true},
		{tar.Header{Name: "other"}, false},
		{tar.Header{Name: "res/.profile"}, false},
		{tar.Header{Name: "res/a/../../other"}, false},
		{tar.Header{Name: "res/a/../../../up"}, false},
		{tar.Header{Name: "/res/a"}, false},
		{tar.Header{Name: "res/a", Typeflag: tar.TypeSymlink, Linkname: "other"}, false},
		{tar.Header{Name: "res/a", Typeflag: tar.TypeLink, Linkname: "other"}, false},
		{tar.Header{Name: "res/a", Typeflag: tar.TypeFifo}, false},
		{tar.Header{Name: "res/a", Typeflag: tar.TypeDir}, true},
		{tar.Header{Name: "other", Typeflag: tar.TypeDir}, false},
	} {
		saved, err := executeCanned(t, returning(t, tc.header))
		if tc.isAccepted != (len(saved) == 1) || tc.isAccepted != (err == nil) || err != nil && !errors.Is(err, errProtocol) {
			t.Errorf("%q of type %q: saved %q with %v", tc.header.Name, tc.header.Typeflag, saved, err)
		}
	}
}

func TestExecute_boundsTheResponse(t *testing.T) {
	long := strings.Repeat("x", 100_000)
	for name, tc := range map[string]struct {
		response []byte
		want     error
	}{
		"stdout":        {append(appendFrame(nil, frameStdout, []byte(long)), encodeMessage(outcome{})...), command.ErrTooLarge},
		"outcome":       {[]byte{frameMessage, 0xff, 0xff, 0xff, 0xff}, errProtocol},
		"unknown frame": {appendFrame(nil, 99, nil), errProtocol},
		"reason":        {encodeMessage(outcome{Failure: long}), nil},
		"fault":         {encodeMessage(outcome{Fault: long}), nil},
	} {
		if _, err := executeCanned(t, tc.response); err == nil || len(err.Error()) > 2*maxReason || tc.want != nil && !errors.Is(err, tc.want) {
			t.Errorf("%s: got %.200v, want a short error that is %v", name, err, tc.want)
		}
	}
}

// FuzzResponse reads damaged responses, which must not panic or save a file that does not match.
func FuzzResponse(f *testing.F) {
	valid := returning(f, tar.Header{Name: "res/a", Size: 600})
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		damaged := bytes.Clone(valid)
		damaged[r.IntN(len(damaged)/2)] = byte(r.Int())
		f.Add(damaged[:len(damaged)-r.IntN(2)*r.IntN(len(damaged))])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		response := &responseReader{body: bufio.NewReader(bytes.NewReader(body))}
		if _, err := io.Copy(io.Discard, response); err != nil {
			return
		}
		req := Request{Job: Job{Return: []fileglob.Pattern{{Glob: "res/*"}}, Receiver: receiverFunc(func(name string, _ io.Reader) error {
			if !strings.HasPrefix(name, "res/") || strings.Contains(name+"/", "/../") {
				t.Errorf("saved %q", name)
			}
			return nil
		})}}
		_ = req.receiveFiles(response) // most inputs are invalid
	})
}
