//go:build linux

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The disk fills up during the upload of an input and an output. Both are rejected with the reason
// and leave no files, the job keeps its lease, and the same requests succeed once there is space.
//
// Guarantee: full-disks.
func TestProgramJobs_fullDiskRejectsUploads(t *testing.T) {
	tier.Long(t)
	canMount(t)

	// The ballast must reach the mount also through an absolute symbolic link.
	link := filepath.Join(t.TempDir(), "link")
	jobstest.Check(t, os.Symlink(t.TempDir(), link))
	t.Setenv("TMPDIR", link)
	mnt, err := os.MkdirTemp("", "mnt")
	jobstest.Check(t, err)

	ns := newNamespace(t)
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", mnt); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	n := harness.StartNode(t, filepath.Join(mnt, "data"), ns.enter(), "--workers", "0")
	n.Dir = ns.path(n.Dir) // the path from outside the namespace
	id := n.Submit("x", fileSized("in"))
	lease, _ := n.Take("x", "")

	const head = " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4000000\r\n\r\n"
	ways := []string{"PUT /v1/run/x", "PUT " + lease}
	var under []*raw
	for i, way := range ways {
		c := dial(t, n.Addr)
		c.write(way + head + strings.Repeat("x", 1_000_000+i))
		under = append(under, c)
	}
	harness.Poll(t, 20*time.Second, "both are on their way", func() string {
		if _, partial := listBlobs(t, n.Dir); len(partial) != len(ways) {
			return strings.Join(partial, " ")
		}
		return ""
	})
	ballast := ns.path(filepath.Join(mnt, "ballast"))
	fill(t, ballast)
	for i, c := range under {
		c.write(strings.Repeat("x", 3_000_000-i))
		r := c.answer()
		if p := harness.Problem(t, r); r.Status != http.StatusInsufficientStorage || !strings.Contains(p.Detail, "free some space") || r.Header.Get("Retry-After") == "" {
			t.Errorf("%s on a full disk: got %v, want 507, what to do and when to try again", ways[i], r)
		}
	}
	awaitBlobs(n, fileSized("in"))
	n.Must(http.StatusOK, "GET", "/v1/jobs/"+id, nil)

	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	harness.Poll(t, 20*time.Second, "the output is taken", func() string {
		r, err := n.Ask("PUT", lease, strings.NewReader(fileSized("out")))
		if err != nil || r.Status != http.StatusOK {
			return r.String()
		}
		return ""
	})
	n.AwaitOutput(id, fileSized("out"))
	n.Submit("x", fileSized("in again"))
	awaitBlobs(n, fileSized("out"), fileSized("in again"))
	n.Stop()
}
