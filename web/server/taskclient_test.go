package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// upper is a worker function that converts its input to upper case.
func upper(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
	b, err := io.ReadAll(input)
	return bytes.NewReader(bytes.ToUpper(b)), err
}

func TestClient_Run(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	large := strings.Repeat("some text\n", 300_000) // kept in a file
	for _, task := range []client.Task{
		{Kind: "k", Name: "ü.txt", Input: client.Bytes([]byte("hello"))},
		{Kind: "k", Input: client.Bytes([]byte(large)), Args: []string{"-x", "a b", "\xff"}, Priority: 3, Retries: -1},
		{Kind: "k", Args: []string{"-x"}, Env: map[string]string{"LANG": "C"}, Input: client.Bytes([]byte(large)), Retries: 5},
		{Kind: "k"},
	} {
		worked := make(chan error, 1)
		go func() {
			_, err := c.Work(t.Context(), "k", client.WorkOptions{Worker: "w", Wait: 50 * time.Second}, func(ctx context.Context, in io.Reader, job client.Leased) (io.Reader, error) {
				if job.Name != task.Name || !slices.Equal(job.Args, task.Args) || job.Env["LANG"] != task.Env["LANG"] || job.Attempt != 1 {
					return nil, fmt.Errorf("the worker got %+v for %+v", job, task)
				}
				return upper(ctx, in, job)
			})
			worked <- err
		}()
		want := ""
		if task.Input != nil {
			body, _, _ := task.Input()
			b, _ := io.ReadAll(body)
			want = strings.ToUpper(string(b))
		}
		var out strings.Builder
		v, err := c.Run(t.Context(), task, &out)
		if err != nil || out.String() != want || v.Kind != "k" || v.Task.Name != task.Name || v.Task.Output.Size != int64(len(want)) || v.Result.String() != valueOf(want) {
			t.Errorf("Run = %+v, %v with %d bytes, want %d", v, err, out.Len(), len(want))
		}
		if err := <-worked; err != nil {
			t.Errorf("Work = %v", err)
		}
		if got, want := k.find(t, v.ID.String()).Task.Retries, map[int]int{0: 2, -1: 0, 5: 5}[task.Retries]; got != want {
			t.Errorf("%d retries for %d, want %d", got, task.Retries, want)
		}
	}
	if found, err := c.Work(t.Context(), "other", client.WorkOptions{}, upper); found || err != nil {
		t.Errorf("Work without a job = %v, %v", found, err)
	}
}

// A file is uploaded once and attached to a job, whose worker reads it despite a broken
// connection.
func TestClient_Upload(t *testing.T) {
	t.Parallel()
	k := newTasks(t)
	f := &fake{tasks: k, job: k.view}
	h := validated(t, f.server(t))
	var puts, gets atomic.Int32
	s := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" && strings.HasPrefix(r.URL.Path, "/v1/contents/") {
			puts.Add(1)
		}
		if strings.Contains(r.URL.Path, "/files/") && gets.Add(1) == 1 {
			w = &truncatingWriter{w, 1 << 16}
		}
		h.ServeHTTP(w, r)
	}))
	c := &client.Client{URLs: []string{s.URL}, WaitMin: time.Millisecond}
	defer c.Close()
	tool := bytes.Repeat([]byte("a tool"), 1<<16)
	var content jobs.Content
	for range 2 {
		var err error
		if content, err = c.Upload(t.Context(), client.Bytes(tool)); err != nil || content.Sum.String() != valueOf(string(tool)) || content.Size != int64(len(tool)) {
			t.Fatalf("Upload() = %v, %v", content, err)
		}
	}
	if puts.Load() != 1 {
		t.Errorf("a file was sent %d times", puts.Load())
	}
	reads := 0
	changes := func() (io.ReadCloser, int64, error) { // a file that changes during the upload
		reads++
		return client.Bytes(fmt.Append(nil, reads))()
	}
	if _, err := c.Upload(t.Context(), changes); jobs.CodeOf(err) != jobs.CodeInvalid || !strings.Contains(err.Error(), "SHA-512 mismatch") {
		t.Errorf("Upload() of a file that changes: %v", err)
	}

	task := client.Task{
		Kind: "k", Program: "bin/tool", Files: []client.TaskFile{{Path: "bin/tool", Sum: content.Sum, Size: content.Size, Executable: true}},
		Needs: client.Needs{Cores: 2, Memory: 1 << 30, Timeout: 1500 * time.Millisecond, Arch: "arm64"},
	}
	if _, err := c.Submit(t.Context(), task); err != nil {
		t.Fatal(err)
	}
	do := func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		if job.Kind != "k" || job.Program != task.Program || !slices.Equal(job.Files, task.Files) || job.Needs != task.Needs {
			t.Errorf("the worker got %+v, want %+v", job, task)
		}
		var got bytes.Buffer
		if err := job.ReadFile(ctx, job.Files[0], &got); err != nil || !bytes.Equal(got.Bytes(), tool) {
			t.Errorf("ReadFile() = %d bytes, %v", got.Len(), err)
		}
		return nil, nil
	}
	if found, err := c.Work(t.Context(), "k", client.WorkOptions{Has: client.Needs{Cores: 1}}, do); found || err != nil {
		t.Errorf("a worker of one core: %v, %v", found, err)
	}
	if found, err := c.Work(t.Context(), "k", client.WorkOptions{Has: task.Needs}, do); !found || err != nil {
		t.Errorf("Work() = %v, %v", found, err)
	}
	if _, err := c.Work(t.Context(), "", client.WorkOptions{}, do); jobs.CodeOf(err) != jobs.CodeForbidden {
		t.Errorf("any job of a node without tokens: %v", err)
	}
	task.Files[0].Sum = jobs.Value{1}
	if _, err := c.Submit(t.Context(), task); jobs.CodeOf(err) != jobs.CodeNotUploaded {
		t.Errorf("a file that nobody has sent: %v", err)
	}
}

// A worker's error, a worker's shutdown and a cancel each leave the job in the right state.
func TestClient_Work_fails(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	submit := func(kind string) string {
		v, err := c.Submit(t.Context(), client.Task{Kind: kind, Input: client.Bytes([]byte("in"))})
		if err != nil {
			t.Fatal(err)
		}
		return v.ID.String()
	}
	work := func(ctx context.Context, kind string, o client.WorkOptions, do func(context.Context, io.Reader, client.Leased) (io.Reader, error)) error {
		found, err := c.Work(ctx, kind, o, do)
		if !found {
			t.Errorf("%s: no job, %v", kind, err)
		}
		return err
	}
	id := submit("fails")
	if err := work(t.Context(), "fails", client.WorkOptions{}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return nil, errors.New("exit 1: " + strings.Repeat("ü", 100_000))
	}); err != nil {
		t.Error(err)
	}
	if j := k.find(t, id); j.Phase != jobs.Paused || !strings.HasPrefix(j.Tries[0].Error, "exit 1: ü") {
		t.Errorf("after a failure: %+v", j.Task)
	}
	id = submit("final")
	if err := work(t.Context(), "final", client.WorkOptions{}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return nil, fmt.Errorf("no such codec: %w", client.ErrFinal)
	}); err != nil {
		t.Error(err)
	}
	if j := k.find(t, id); j.Rank != jobs.Failed {
		t.Errorf("after a final failure: %+v", j)
	}
	id = submit("back")
	ctx, cancel := context.WithCancelCause(t.Context())
	over := errors.New("the worker is to end")
	if err := work(ctx, "back", client.WorkOptions{}, func(ctx context.Context, _ io.Reader, _ client.Leased) (io.Reader, error) {
		cancel(over)
		<-ctx.Done()
		return nil, errors.New("killed")
	}); !errors.Is(err, over) {
		t.Errorf("Work = %v, want %v", err, over)
	}
	if j := k.find(t, id); j.Phase != jobs.Ready || len(j.Tries) != 0 {
		t.Errorf("after the end of the worker: %+v", j.Task)
	}
	id = submit("cancelled")
	if err := work(t.Context(), "cancelled", client.WorkOptions{Lease: jobs.MinTaskLease}, func(ctx context.Context, _ io.Reader, _ client.Leased) (io.Reader, error) {
		k.cancel(t, id)
		<-ctx.Done()
		return nil, ctx.Err()
	}); err != nil {
		t.Errorf("Work for a cancelled job = %v", err)
	}
	if _, err := c.Run(t.Context(), client.Task{Kind: "a b"}, io.Discard); jobs.CodeOf(err) != jobs.CodeInvalid {
		t.Errorf("Run of a bad kind = %v", err)
	}
}

// Output also reports errors from the destination writer.
func TestClient_outputResumesAfterDisconnect(t *testing.T) {
	t.Parallel()
	k := newTasks(t)
	f := &fake{tasks: k, job: k.view}
	h := f.server(t)
	var broken atomic.Int32
	s := &service{t: t, Server: serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" && broken.Add(1) < 3 {
			w = &truncatingWriter{w, 1 << 20 * int(broken.Load())}
		}
		h.ServeHTTP(w, r)
	}))}
	id, lease := s.submitAndLease("k", "", "")
	want := bytes.Repeat([]byte("0123456"), 1<<19)
	s.do("PUT", lease, bytes.NewReader(want))
	c := &client.Client{URLs: []string{s.URL}, WaitMin: time.Millisecond}
	defer c.Close()
	j, err := jobs.ParseID(id)
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if err := c.Output(t.Context(), j, &got); err != nil || !bytes.Equal(got.Bytes(), want) || broken.Load() != 3 {
		t.Errorf("Output = %v with %d bytes after %d requests, want %d after 3", err, got.Len(), broken.Load(), len(want))
	}
	full := errors.New("the disk is full")
	if err := c.Output(t.Context(), j, failing{full}); !errors.Is(err, full) || broken.Load() != 4 {
		t.Errorf("Output to a full disk = %v after %d requests", err, broken.Load()-3)
	}
}

// Guarantee: damaged-blobs.
func TestClient_damagedDownloadIsRejected(t *testing.T) {
	t.Parallel()
	k := newTasks(t)
	h := (&fake{tasks: k, job: k.view}).server(t)
	var damagedPath atomic.Value
	damagedPath.Store("/v1/work/")
	s := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, damagedPath.Load().(string)) {
			w = bitFlipper{w}
		}
		h.ServeHTTP(w, r)
	}))
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	file, err := c.Upload(t.Context(), client.Bytes([]byte("file")))
	if err != nil {
		t.Fatal(err)
	}
	v, err := c.Submit(t.Context(), client.Task{Kind: "k", Retries: -1, Input: client.Bytes([]byte("in")), Files: []client.TaskFile{{Path: "f", Sum: file.Sum}}})
	if err != nil {
		t.Fatal(err)
	}
	do := func(ctx context.Context, in io.Reader, job client.Leased) (io.Reader, error) {
		return in, job.ReadFile(ctx, job.Files[0], io.Discard)
	}
	// Each refusal releases the job, which has no retries to use up.
	for _, path := range []string{"/v1/work/", "/files/"} {
		damagedPath.Store(path)
		if found, err := c.Work(t.Context(), "k", client.WorkOptions{}, do); !found || !errors.Is(err, client.ErrDamaged) {
			t.Fatalf("Work() with damage at %s = %v, %v", path, found, err)
		}
	}
	damagedPath.Store("/output")
	if found, err := c.Work(t.Context(), "k", client.WorkOptions{}, do); !found || err != nil {
		t.Fatalf("Work() = %v, %v", found, err)
	}
	if err := c.Output(t.Context(), v.ID, io.Discard); !errors.Is(err, client.ErrDamaged) {
		t.Errorf("Output() = %v, want ErrDamaged", err)
	}
}

// bitFlipper flips a bit in each write.
type bitFlipper struct{ http.ResponseWriter }

func (f bitFlipper) Unwrap() http.ResponseWriter { return f.ResponseWriter }

func (f bitFlipper) Write(p []byte) (int, error) {
	if p = bytes.Clone(p); len(p) > 0 {
		p[0] ^= 1
	}
	return f.ResponseWriter.Write(p)
}

// truncatingWriter breaks the connection after some bytes.
type truncatingWriter struct {
	http.ResponseWriter
	left int
}

func (c *truncatingWriter) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *truncatingWriter) Write(p []byte) (int, error) {
	if c.left -= len(p); c.left < 0 {
		panic(http.ErrAbortHandler)
	}
	return c.ResponseWriter.Write(p)
}

type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }

func TestClient_batchMixesHashAndProgramJobs(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	batch := []client.Submission{
		{Data: []byte("hello"), Iterations: 5},
		{Data: []byte("in"), Task: &client.Task{Kind: "k", Name: "<n>", Args: []string{"\xff", "&"}}},
		{Task: &client.Task{Kind: "no kind"}},
	}
	n := 0
	for got, err := range c.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; (got.Err != nil) != (n == 3) {
			t.Errorf("line %d: %+v", n, got)
		}
		if n == 2 {
			j := k.find(t, got.ID.String())
			if a, err := jobs.DecodeAction(k.action(t, j.ID)); err != nil || k.input(t, j.ID.String()) != "in" || j.Name != "<n>" || !slices.Equal(a.Args, []jobs.Arg{"\xff", "&"}) {
				t.Errorf("the job is %+v with %+v, %v", j, a, err)
			}
		}
	}
}
