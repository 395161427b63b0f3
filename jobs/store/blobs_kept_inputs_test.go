package store

import (
	"bytes"
	"crypto/sha512"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/replica"
)

// keptInputStore is a store with Options.KeepInputs, for the jobs of the client "ann".
type keptInputStore struct{ *quotaStore }

func newKeptInputStore(t *testing.T) keptInputStore {
	s := keptInputStore{newQuotaStore(t)}
	s.opt.KeepInputs = true
	return s
}

func (s keptInputStore) upload(blob string) *Upload {
	u, err := s.Blobs.Upload(s.t.Context(), strings.NewReader(blob), 1<<20)
	jobstest.Check(s.t, err)
	return u
}

// submit submits a job with an input and attached files.
func (s keptInputStore) submit(input string, files ...string) jobs.ID {
	order := s.order("ann", "mail", "")
	order.Input = s.upload(input)
	defer order.Input.Release()
	for _, blob := range files {
		u := s.upload(blob)
		defer u.Release()
		order.Files = append(order.Files, jobs.TaskSpecFile{Path: blob, Upload: u})
	}
	s.want("", order)
	return order.ID
}

func (s keptInputStore) complete(id jobs.ID, output string) jobs.Job {
	lease, err := s.Leases.LeaseJob(s.t.Context(), id, "w", time.Minute)
	jobstest.Check(s.t, err)
	u, err := s.Leases.UploadOutput(s.t.Context(), lease.Ticket, strings.NewReader(output), 1<<20)
	jobstest.Check(s.t, err)
	defer u.Release()
	out, err := s.Leases.Report(s.t.Context(), []jobs.TaskReport{{Ticket: lease.Ticket, Output: u}})
	jobstest.Check(s.t, err)
	jobstest.Check(s.t, out[0].Err)
	return out[0].Job
}

// wantBlob checks the input or output of a job. A nil want means that the job has no such blob.
func (s keptInputStore) wantBlob(id jobs.ID, what string, want *string) {
	s.t.Helper()
	j, _, err := s.Job(s.t.Context(), id)
	jobstest.Check(s.t, err)
	open := s.Blobs.Input
	if what == "output" {
		open = s.Blobs.Output
	}
	f, err := open(s.t.Context(), j)
	if want == nil {
		if jobs.CodeOf(err) != jobs.CodeNotCompleted {
			s.t.Errorf("%s: got error %v, want %s", what, err, jobs.CodeNotCompleted)
		}
		return
	}
	jobstest.Check(s.t, err)
	defer f.Body.Close()
	if got, err := io.ReadAll(f.Body); err != nil || string(got) != *want {
		s.t.Errorf("%s: got %.20q (%v), want %.20q", what, got, err, *want)
	}
}

func (s keptInputStore) wantUsage(want int) {
	s.t.Helper()
	if got := s.w.refs.usage["ann"]; got != int64(want) {
		s.t.Errorf("the owner uses %d bytes, want %d", got, want)
	}
}

func TestKeepInputs_keepsASmallInputAsLongAsTheOutput(t *testing.T) {
	for _, c := range []struct {
		name, input, output string
		files               []string
		isKept              bool
	}{
		{name: "with an output", input: "in", output: "out", isKept: true},
		{name: "empty output", input: "in", isKept: true},
		{name: "equal to the output", input: "in", output: "in", isKept: true},
		{name: "also attached", input: "in", files: []string{"in", "other"}, isKept: true},
		{name: "at the limit", input: strings.Repeat("x", blobstore.SmallBytes), isKept: true},
		{name: "over the limit", input: strings.Repeat("x", blobstore.SmallBytes+1)},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newKeptInputStore(t)
			id := s.complete(s.submit(c.input, c.files...), c.output).ID
			var input *string
			usage := len(c.output)
			if c.isKept {
				input = &c.input
				usage += len(c.input)
			}
			for range 2 {
				jobstest.Check(t, s.Leases.ExpireBlobs(t.Context(), time.Now().Add(DefaultKeep-time.Hour)))
				s.wantBlob(id, "input", input)
				s.wantUsage(usage)
				s.reopen() // without the option, which affects only later completions
			}

			jobstest.Check(t, s.Leases.ExpireBlobs(t.Context(), time.Now().Add(DefaultKeep+time.Hour)))
			s.wantBlob(id, "input", nil)
			s.wantUsage(0)
			if c.output == "" {
				s.wantBlob(id, "output", &c.output)
			}
		})
	}
}

func TestKeepInputs_deletingTheOutputOrCancellingDeletesTheInput(t *testing.T) {
	s := newKeptInputStore(t)
	completed := s.complete(s.submit("first"), "out").ID
	_, err := s.Leases.DropOutputs(t.Context(), []jobs.ID{completed})
	jobstest.Check(t, err)
	s.wantBlob(completed, "input", nil)

	cancelled := s.submit("second")
	cancel := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	_, err = s.JobTable.Record(t.Context(), []Fact{{ID: cancelled, Apply: cancel}})
	jobstest.Check(t, err)
	s.wantBlob(cancelled, "input", nil)
	s.wantUsage(0)
}

func TestKeepInputs_purgeErasesTheInput(t *testing.T) {
	const input = "card 4242 4242 4242 4242"
	s := newKeptInputStore(t)
	isOnDisk := func() bool {
		files, err := filepath.Glob(filepath.Join(s.dir, "workmanager.db*"))
		jobstest.Check(t, err)
		for _, file := range files {
			b, err := os.ReadFile(file)
			jobstest.Check(t, err)
			if bytes.Contains(b, []byte(input)) {
				return true
			}
		}
		return false
	}
	id := s.complete(s.submit(input), "").ID
	if !isOnDisk() {
		t.Fatal("the input is not in the database")
	}
	purge := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Purge(at()) }
	_, err := s.JobTable.Record(t.Context(), []Fact{{ID: id, Apply: purge}})
	jobstest.Check(t, err)
	if isOnDisk() {
		t.Error("the input is in the database after the purge")
	}
	s.wantUsage(0)
}

func TestKeepInputs_lossOfTheInputLeavesTheJobAlone(t *testing.T) {
	for _, damage := range []string{"x'6f6e'", "NULL"} {
		for _, output := range []string{"", "out", "in"} {
			s := newKeptInputStore(t)
			before := s.complete(s.submit("in"), output)
			jobstest.Check(t, s.write(t.Context(), 1, func(w *writer) error { return w.db.exec("UPDATE tasks SET small_input = " + damage) }))
			s.reopen()

			if losses, err := FindLosses(t.Context(), s.read, LatestSchema()); err != nil || len(losses) > 0 {
				t.Errorf("input %s, output %q: a backup has the losses %+v (%v)", damage, output, losses, err)
			}
			jobstest.Check(t, s.Blobs.verifySmallBlobs(t.Context(), 10))
			if output != "in" { // an equal output supplies the bytes
				s.wantBlob(before.ID, "input", nil)
				s.wantUsage(len(output))
			}
			s.wantBlob(before.ID, "output", &output)
			after, _, err := s.Job(t.Context(), before.ID)
			if err != nil || after.Hash() != before.Hash() || s.Blobs.Damage().LostJobs > 0 {
				t.Errorf("input %s, output %q: the job is now %+v (%v)", damage, output, after, err)
			}
		}
	}
}

func TestOffer_deletedInputIsNotServedFromAnotherJob(t *testing.T) {
	s := keptInputStore{newQuotaStore(t)}
	id := s.complete(s.submit("secret"), "").ID
	s.submit("", "secret")
	offer, err := s.Replica.Offer(t.Context(), replica.Want{ID: id, Sum: sha512.Sum512([]byte("secret")), Size: 6})
	if err != nil || offer.Body != nil || offer.Row == nil {
		t.Errorf("offer = %+v (%v), want only the row", offer, err)
	}
}
