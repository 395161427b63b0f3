package store_test

import (
	"bytes"
	"crypto/sha512"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// keep uploads b for a client, as PUT /v1/contents does.
func (k *taskStore) keep(owner string, b []byte) error {
	k.t.Helper()
	u := k.upload(b)
	defer u.Release()
	return k.Blobs.KeepUpload(k.t.Context(), owner, u)
}

// hold calls HoldContent for the hash of b.
func (k *taskStore) hold(owner string, b []byte) (*store.Upload, error) {
	return k.Blobs.HoldContent(k.t.Context(), owner, sha512.Sum512(b))
}

// has reports whether a client may refer to a blob, and checks the error if not.
func (k *taskStore) has(owner string, b []byte) bool {
	k.t.Helper()
	u, err := k.hold(owner, b)
	if err == nil {
		u.Release()
		return true
	}
	if jobs.CodeOf(err) != jobs.CodeNotUploaded || !strings.Contains(err.Error(), "upload it first") {
		k.t.Errorf("HoldContent() = %v", err)
	}
	return false
}

// submitOf submits a job of a client with files that it has uploaded.
func (k *taskStore) submitOf(owner string, id byte, files ...[]byte) (jobs.Job, error) {
	k.t.Helper()
	o := jobs.TaskSpec{ID: jobs.ID{id}, Owner: owner, Action: jobs.Action{Kind: "copy"}}
	for i, b := range files {
		u, err := k.hold(owner, b)
		if err != nil {
			k.t.Fatal(err)
		}
		defer u.Release()
		o.Files = append(o.Files, jobs.TaskSpecFile{Path: fmt.Sprint(i), Upload: u})
	}
	out, err := k.TaskTable.Submit(k.t.Context(), []jobs.TaskSpec{o})
	if err != nil {
		return jobs.Job{}, err
	}
	return out[0].Job, nil
}

var sizes = []int{1, blobstore.SmallBytes, blobstore.SmallBytes + 1, 100_000}

// A blob is available to its uploader for an hour, and to the owner of a job that references it.
func TestHoldContent_onlyForUploaderOrReferencingOwner(t *testing.T) {
	t.Parallel()
	for _, size := range sizes {
		k := newTaskStore(t)
		b := bytes.Repeat([]byte("x"), size)
		if k.has("anna", b) {
			t.Fatal("the blob is available before its upload")
		}
		if err := k.keep("anna", b); err != nil {
			t.Fatal(err)
		}
		if !k.has("anna", b) || k.has("ben", b) || k.has("", b) {
			t.Errorf("%d bytes: anna has %v, ben %v, an operator %v; want it to be anna's", size, k.has("anna", b), k.has("ben", b), k.has("", b))
		}
		k.now = k.now.Add(50 * time.Minute)
		if err := k.keep("anna", b); err != nil { // renews the upload
			t.Fatal(err)
		}
		k.now = k.now.Add(50 * time.Minute)
		if k.Blobs.ExpireUploads(); !k.has("anna", b) {
			t.Errorf("%d bytes: a renewed upload is gone", size)
		}
		j, err := k.submitOf("anna", 1, b)
		if err != nil {
			t.Fatal(err)
		}
		k.now = k.now.Add(2 * time.Hour)
		if k.Blobs.ExpireUploads(); !k.has("anna", b) || k.has("ben", b) {
			t.Errorf("%d bytes: anna, whose job references the blob, has %v; ben has %v", size, k.has("anna", b), k.has("ben", b))
		}
		cancel := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
		mustRecord(t, k.Store, []store.Fact{{ID: j.ID, Apply: cancel}})
		if k.has("anna", b) || k.files() != 0 {
			t.Errorf("%d bytes: the blob outlives its job; %d files", size, k.files())
		}
		if err := k.keep("anna", b); err != nil {
			t.Fatal(err)
		}
		mustClose(t, k)
		if k.open(); k.has("anna", b) || k.files() != 0 {
			t.Errorf("%d bytes: the upload survives a restart; %d files", size, k.files())
		}
	}
}

func TestKeepUpload_purgeDeletesRecentUploads(t *testing.T) {
	t.Parallel()
	for _, size := range sizes {
		k := newTaskStore(t)
		b := bytes.Repeat([]byte("x"), size)
		if err := k.keep("anna", b); err != nil {
			t.Fatal(err)
		}
		j, err := k.submitOf("anna", 1, b)
		if err != nil {
			t.Fatal(err)
		}
		purge := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }
		mustRecord(t, k.Store, []store.Fact{{ID: j.ID, Apply: purge}})
		if k.has("anna", b) || k.files() != 0 {
			t.Errorf("%d bytes: the blob survives a purge; %d files", size, k.files())
		}
	}
}

func TestKeepUpload_quotaCountsEachBlobOnce(t *testing.T) {
	k := newTaskStore(t)
	mustClose(t, k)
	const most = 100_000 // for one client
	k.limits = jobs.DefaultLimits()
	k.limits.ContentBytes = most * jobs.CallerShare
	k.open()
	a, b := bytes.Repeat([]byte("a"), 60_000), bytes.Repeat([]byte("b"), 60_000)
	over := func() bool {
		t.Helper()
		err := k.keep("anna", b)
		if err != nil && jobs.CodeOf(err) != jobs.CodeLimited {
			t.Fatal(err)
		}
		return err != nil
	}
	if err := k.keep("anna", a); err != nil {
		t.Fatal(err)
	}
	if !over() {
		t.Fatal("two uploads of 60 kB fit into 100 kB")
	}
	if err := k.keep("ben", b); err != nil {
		t.Errorf("another client: %v", err)
	}
	for id := range byte(5) { // each job references a twice
		if _, err := k.submitOf("anna", id+1, a, a); err != nil {
			t.Fatal(err)
		}
	}
	if !over() {
		t.Error("a referenced blob does not count")
	}
	k.now = k.now.Add(2 * time.Hour)
	k.Blobs.ExpireUploads()
	for id := range byte(5) {
		if !over() {
			t.Errorf("a blob with %d references does not count", 5-id)
		}
		cancel := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
		mustRecord(t, k.Store, []store.Fact{{ID: jobs.ID{id + 1}, Apply: cancel}})
	}
	if over() {
		t.Error("a deleted blob still counts")
	}
}

func TestTask_attachedFilesSurviveRetryAndEndWithJob(t *testing.T) {
	k := newTaskStore(t)
	big, small := make([]byte, 9000), []byte("small")
	j := k.submit(1, make([]byte, 5000), big, small, nil, small)
	readFile := func(ticket string, b []byte) error {
		f, err := k.Leases.LeasedFile(t.Context(), ticket, sha512.Sum512(b))
		if err == nil && !bytes.Equal(storetest.ReadFile(t, f, nil), b) {
			t.Errorf("a file of %d bytes has the wrong content", len(b))
		}
		return err
	}
	for range 2 {
		l := k.lease("w")
		for _, b := range [][]byte{big, small, nil} {
			if err := readFile(l.Ticket, b); err != nil {
				t.Errorf("a file of %d bytes: %v", len(b), err)
			}
		}
		if err := readFile(l.Ticket, []byte("unrelated")); jobs.CodeOf(err) != jobs.CodeNotFound {
			t.Errorf("an unrelated blob: %v", err)
		}
		if _, err := storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: l.Ticket, Error: "exit 1", Final: true}); err != nil {
			t.Fatal(err)
		}
		if err := readFile(l.Ticket, big); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
			t.Errorf("a file of a job that has ended: %v", err)
		}
		retry := []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) }}}
		if out, err := k.JobTable.Record(t.Context(), retry); err != nil || !out[0].Changed {
			t.Fatalf("retry: %+v, %v", out, err)
		}
	}
	if _, err := k.complete(k.lease("w").Ticket, small); err != nil || k.files() != 0 || k.has("", big) {
		t.Errorf("%d files are left (%v)", k.files(), err)
	}
	if !k.has("", small) {
		t.Error("the output was deleted with an identical attached file")
	}
}

func TestTask_missingAttachedFileFailsJob(t *testing.T) {
	k := newTaskStore(t)
	j := k.submit(1, nil, make([]byte, 40_000))
	mustClose(t, k)
	k.removeFiles()
	k.open()
	if j := k.job(j.ID); j.Rank != jobs.Failed || !strings.Contains(j.Err, "an attached file was missing") {
		t.Errorf("a job without its file: %+v", j)
	}
}

// removeFiles deletes all blob files.
func (k *taskStore) removeFiles() {
	k.t.Helper()
	if err := os.RemoveAll(filepath.Join(k.dir, "content")); err != nil {
		k.t.Fatal(err)
	}
}

func TestKeepUpload_evictsOldestAtLimit(t *testing.T) {
	k := newTaskStore(t)
	for i := range 4097 {
		k.now = k.now.Add(time.Millisecond)
		if err := k.keep("anna", fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	if k.has("anna", []byte("0")) || !k.has("anna", []byte("1")) || !k.has("anna", []byte("4096")) {
		t.Error("want only the oldest upload evicted")
	}
}
