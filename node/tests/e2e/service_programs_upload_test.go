//go:build linux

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
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// listBlobs returns the blob files of a data directory: complete files by hash, partial files by
// path.
func listBlobs(t testing.TB, dir string) (whole, partial []string) {
	t.Helper()
	root := filepath.Join(dir, "content")
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // the directory is created with the first file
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

// awaitBlobs waits until the node stores exactly the given blobs.
func awaitBlobs(n *harness.Node, want ...string) {
	n.T.Helper()
	var sums []string
	for _, c := range want {
		sums = append(sums, harness.Chain(c, 1))
	}
	slices.Sort(sums)
	harness.Poll(n.T, 20*time.Second, "the folder has no more than it should", func() string {
		whole, partial := listBlobs(n.T, n.Dir)
		slices.Sort(whole)
		if len(partial) > 0 || !slices.Equal(whole, sums) {
			return fmt.Sprintf("%d contents %.16q and the parts %q, want %d: %.16q", len(whole), whole, partial, len(sums), sums)
		}
		return ""
	})
}

// fileSized returns a distinct blob that is too large to be stored in the database.
func fileSized(name string) string { return strings.Repeat(name+"\n", 40<<10/len(name)) }

// Oversized, truncated and stalled inputs each get a clear error, leave no files and block no
// other request.
//
// Guarantee: size-limits.
func TestProgramJobs_badInputLeavesNothing(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0", "--max-input-bytes", "1MiB")
	large := strings.Repeat("x", mib+1)
	tooLarge := func(what string, r harness.Reply) {
		t.Helper()
		if p := harness.Problem(t, r); r.Status != http.StatusRequestEntityTooLarge || !strings.Contains(p.Detail, "1048576 bytes") || !strings.Contains(p.Detail, "--max-input-bytes") {
			t.Errorf("%s of more than the limit: got %v, want 413 with the limit and its flag", what, r)
		}
	}
	for _, f := range forms {
		r, err := n.Ask("PUT", "/v1/run/x", strings.NewReader(f.encode(large)), "Content-Type", f.contentType)
		if err != nil {
			t.Fatal(err)
		}
		tooLarge("an input as "+f.name, r)
	}
	awaitBlobs(n)

	broken := dial(t, n.Addr)
	broken.write("PUT /v1/run/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + fileSized("half an input"))
	stalled := dial(t, n.Addr)
	stalled.write("PUT /enqueue?kind=x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + fileSized("half of another"))
	harness.Poll(t, 20*time.Second, "both are on their way", func() string {
		if _, partial := listBlobs(t, n.Dir); len(partial) != 2 {
			return fmt.Sprint(partial)
		}
		return ""
	})
	if err := broken.conn.Close(); err != nil {
		t.Fatal(err)
	}

	// A stalled upload does not block other requests.
	id := n.Submit("x", fileSized("in"))
	lease, r := n.Take("x", "")
	if string(r.Body) != fileSized("in") || r.Header.Get(api.HeaderJob) != id {
		t.Errorf("the job taken is %s with %d bytes, want %s", r.Header.Get(api.HeaderJob), len(r.Body), id)
	}
	r, err := n.Ask("PUT", lease, strings.NewReader(large))
	if err != nil {
		t.Fatal(err)
	}
	tooLarge("an output", r)
	half := dial(t, n.Addr)
	half.write("PUT " + lease + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 900000\r\n\r\n" + fileSized("half an output"))
	if err := half.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if r := half.answer(); r.Status != http.StatusBadRequest || harness.Problem(t, r).Code != "malformed" {
		t.Errorf("half an output: got %v, want 400", r)
	}
	n.Must(http.StatusOK, "PUT", lease, strings.NewReader(fileSized("out"))) // the lease is still valid
	n.AwaitOutput(id, fileSized("out"))

	if tier.IsLong() {
		if r := stalled.answer(); r.Status != http.StatusRequestTimeout || !strings.Contains(harness.Problem(t, r).Detail, "30") {
			t.Errorf("an input that stands still: got %v, want 408 that says how long it may", r)
		}
	} else if err := stalled.conn.Close(); err != nil {
		t.Fatal(err)
	}
	awaitBlobs(n, fileSized("out"))
	var list api.JobList
	if harness.Decode(t, n.Must(http.StatusOK, "GET", "/v1/jobs", nil), &list); len(list.Jobs) != 1 {
		t.Errorf("%d jobs, want only the one whose input was whole: %+v", len(list.Jobs), list.Jobs)
	}
	n.Stop()
}

// TestProgramJobs_faultyOutputUploads covers an unknown lease, a kind without workers, and a lease that outlives a crash.
//
// Guarantee: kills.
func TestProgramJobs_faultyOutputUploads(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	t.Run("of_no_lease", func(t *testing.T) {
		r := n.Must(http.StatusNotFound, "PUT", "/v1/leases/AAAA", strings.NewReader(fileSized("in vain")))
		if !strings.Contains(harness.Problem(t, r).Detail, api.HeaderLease) {
			t.Errorf("an unknown lease: got %v, want to read where leases are from", r)
		}
		awaitBlobs(n)
	})
	t.Run("of_a_kind_that_nobody_does", func(t *testing.T) {
		r := n.Must(http.StatusGatewayTimeout, "PUT", "/v1/run/nobody?wait=100ms", strings.NewReader("in"))
		if p := harness.Problem(t, r); p.Code != "not_yet" || r.Header.Get("Location") == "" {
			t.Errorf("got %v, location %q; want not_yet and where the job is", r, r.Header.Get("Location"))
		}
		var why api.Explanation
		harness.Decode(t, n.Must(http.StatusOK, "GET", r.Header.Get("Location")+"/explain", nil), &why)
		if !strings.Contains(why.Text, "no worker offers nobody") {
			t.Errorf("the explanation is %q", why.Text)
		}
		n.Must(http.StatusNoContent, "POST", "/v1/work/other", nil)
	})

	id := n.Submit("x", fileSized("in")) // a lease survives a restart of the node
	lease, _ := n.Take("x", "")
	n.Kill()
	n = harness.StartNode(t, n.Dir, nil, "--workers", "0")
	n.Must(http.StatusOK, "PUT", lease, strings.NewReader(fileSized("after a crash")))
	n.AwaitOutput(id, fileSized("after a crash"))
	n.Stop()
}
