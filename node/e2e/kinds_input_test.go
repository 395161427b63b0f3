package e2e

import (
	"crypto/sha512"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// contents returns the names of the files that a data folder has for inputs and outputs:
// whole ones by their hash, partial ones by their path.
func contents(t testing.TB, dir string) (whole, partial []string) {
	t.Helper()
	root := filepath.Join(dir, "content")
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // the folder is made for the first file
			return nil
		}
		if err != nil || e.IsDir() {
			return err
		}
		if len(e.Name()) == 2*sha512.Size {
			whole = append(whole, e.Name())
		} else {
			partial = append(partial, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return whole, partial
}

// keeps waits until the node's folder has the contents given and nothing else.
func (n *node) keeps(want ...string) {
	n.t.Helper()
	var sums []string
	for _, c := range want {
		sums = append(sums, chain(c, 1))
	}
	slices.Sort(sums)
	poll(n.t, 20*time.Second, "the folder has no more than it should", func() string {
		whole, partial := contents(n.t, n.dir)
		slices.Sort(whole)
		if len(partial) > 0 || !slices.Equal(whole, sums) {
			return fmt.Sprintf("%d contents %.16q and the parts %q, want %d: %.16q", len(whole), whole, partial, len(sums), sums)
		}
		return ""
	})
}

// file is a content of its own that is large enough for a file.
func file(name string) string { return strings.Repeat(name+"\n", 20<<10/len(name)) }

// TestKindsInput sends what no job can come of: too much, half of it, nothing for a long
// time. Each gets a clear answer, leaves nothing in the folder, and holds up nobody.
func TestKindsInput(t *testing.T) {
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0", "--max-input-bytes", "1MiB")
	large := strings.Repeat("x", mib+1)
	tooLarge := func(what string, r reply) {
		t.Helper()
		if p := problem(t, r); r.status != http.StatusRequestEntityTooLarge || !strings.Contains(p.Detail, "1048576 bytes") || !strings.Contains(p.Detail, "--max-input-bytes") {
			t.Errorf("%s of more than the limit: got %v, want 413 with the limit and its flag", what, r)
		}
	}
	for _, f := range forms {
		r, err := n.ask("PUT", "/v1/run/x", strings.NewReader(f.encode(large)), "Content-Type", f.contentType)
		if err != nil {
			t.Fatal(err)
		}
		tooLarge("an input as "+f.name, r)
	}
	n.keeps()

	broken := dial(t, n.addr)
	broken.write("PUT /v1/run/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + file("half an input"))
	stalled := dial(t, n.addr)
	stalled.write("PUT /enqueue?kind=x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + file("half of another"))
	poll(t, 20*time.Second, "both are on their way", func() string {
		if _, partial := contents(t, n.dir); len(partial) != 2 {
			return fmt.Sprint(partial)
		}
		return ""
	})
	if err := broken.conn.Close(); err != nil {
		t.Fatal(err)
	}

	// Others go on beside the one that stands still.
	id := n.submit("x", file("in"))
	lease, r := n.take("x", "")
	if string(r.body) != file("in") || r.header.Get(api.HeaderJob) != id {
		t.Errorf("the job taken is %s with %d bytes, want %s", r.header.Get(api.HeaderJob), len(r.body), id)
	}
	r, err := n.ask("PUT", lease, strings.NewReader(large))
	if err != nil {
		t.Fatal(err)
	}
	tooLarge("an output", r)
	half := dial(t, n.addr)
	half.write("PUT " + lease + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + file("half an output"))
	if err := half.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if r := half.answer(); r.status != http.StatusBadRequest || problem(t, r).Code != "malformed" {
		t.Errorf("half an output: got %v, want 400", r)
	}
	n.must(http.StatusOK, "PUT", lease, strings.NewReader(file("out"))) // the lease has outlived both
	n.given(id, file("out"))

	if tier.IsLong() {
		if r := stalled.answer(); r.status != http.StatusRequestTimeout || !strings.Contains(problem(t, r).Detail, "30") {
			t.Errorf("an input that stands still: got %v, want 408 that says how long it may", r)
		}
	} else if err := stalled.conn.Close(); err != nil {
		t.Fatal(err)
	}
	n.keeps(file("out"))
	var list api.JobList
	if decode(t, n.must(http.StatusOK, "GET", "/v1/jobs", nil), &list); len(list.Jobs) != 1 {
		t.Errorf("%d jobs, want only the one whose input was whole: %+v", len(list.Jobs), list.Jobs)
	}
	n.stop()
}

// TestKindsOutput covers an unknown lease, a kind without workers, and a lease that outlives a crash.
func TestKindsOutput(t *testing.T) {
	t.Parallel()
	n := start(t, t.TempDir(), nil, "--workers", "0")
	t.Run("of_no_lease", func(t *testing.T) {
		r := n.must(http.StatusNotFound, "PUT", "/v1/leases/AAAA", strings.NewReader(file("in vain")))
		if !strings.Contains(problem(t, r).Detail, api.HeaderLease) {
			t.Errorf("an unknown lease: got %v, want to read where leases are from", r)
		}
		n.keeps()
	})
	t.Run("of_a_kind_that_nobody_does", func(t *testing.T) {
		r := n.must(http.StatusGatewayTimeout, "PUT", "/v1/run/nobody?wait=100ms", strings.NewReader("in"))
		if p := problem(t, r); p.Code != "not_yet" || r.header.Get("Location") == "" {
			t.Errorf("got %v, location %q; want not_yet and where the job is", r, r.header.Get("Location"))
		}
		var why api.Explanation
		decode(t, n.must(http.StatusOK, "GET", r.header.Get("Location")+"/explain", nil), &why)
		if !strings.Contains(why.Text, "no worker offers nobody") {
			t.Errorf("the explanation is %q", why.Text)
		}
		n.must(http.StatusNoContent, "POST", "/v1/work/other", nil)
	})

	id := n.submit("x", file("in")) // a lease outlives its node
	lease, _ := n.take("x", "")
	n.kill()
	n = start(t, n.dir, nil, "--workers", "0")
	n.must(http.StatusOK, "PUT", lease, strings.NewReader(file("after a crash")))
	n.given(id, file("after a crash"))
	n.stop()
}
