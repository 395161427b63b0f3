package index

import (
	"cmp"
	"crypto/sha512"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
)

// This file turns records into the state of a job.

// leasePeriod is longer than any attempt. A lease here ends only with a later record, or when its invocation ends.
const leasePeriod = 10 * 365 * 24 * time.Hour

// apply applies the record r to j, which is the zero value for an unknown job. It reports whether j has changed.
func apply(j *store.IndexedJob, r *journal.Record) bool {
	if !changesJob(j, r) {
		return false
	}
	if r.State == journal.Purged {
		j.Job, _ = j.Job.Purge(r.Time)
		return true
	}

	if j.Job.Kind == "" {
		*j = newJob(r)
	}
	src := nextSource(j.Task.Source, r)
	j.Task.Source = src

	switch r.State {
	case journal.Claimed:
		reopen(j)
		requeue(j)
	case journal.Started:
		reopen(j)
		j.Task = j.Task.Lease(workerOf(r.Source.Invocation), cmp.Or(r.Attempt.At, r.Time), leasePeriod)
		src.Host, src.Slot = r.Attempt.Host, r.Attempt.Slot
	case journal.Retrying:
		reopen(j)
		endAttempt(j, r)
		j.Task.Failures++
	case journal.Failed:
		reopen(j)
		endAttempt(j, r)
		j.Task.Failures++
		j.Job, _ = j.Job.Fail(r.Attempt.Error, r.Time)
	case journal.Done:
		reopen(j)
		endAttempt(j, r)
		complete(j, r)
	case journal.Cancelled:
		cancel(j, r.Time)
	}

	if j.Job.Ended() {
		j.Task.Phase = jobs.Over
	}
	return true
}

// changesJob reports whether a record changes a job.
func changesJob(j *store.IndexedJob, r *journal.Record) bool {
	src := j.Task.Source
	isOwnSegment := src != nil && src.Segment == r.Source.Name

	switch {
	case j.Job.Purged, r.State == journal.Released, r.State == journal.Queued, r.State == journal.Forgotten:
		return false
	case j.Job.Kind == "":
		return r.State != journal.Purged && r.State != journal.Cancelled
	case r.State == journal.Purged:
		return true
	case r.State == journal.Cancelled:
		return !j.Job.Ended()
	case isOwnSegment && j.Job.Rank == jobs.Cancelled: // the run has not read the cancellation yet
		return r.State == journal.Done
	case isOwnSegment:
		return r.State != journal.Claimed || !j.Job.Ended()
	case src != nil && r.Revision < src.Revision: // the record is from an invocation that overlapped with a newer one
		return false
	case r.State == journal.Claimed:
		// Another invocation's claim may still win over this one, so leave a completed or running job alone.
		return j.Job.Rank != jobs.Completed && j.Task.Phase != jobs.Leased
	}
	return true
}

// newJob returns an open job that no worker can lease.
func newJob(r *journal.Record) store.IndexedJob {
	inv := r.Source.Invocation
	kind := kindOf(inv)
	action := encodeAction(kind, r.Args)
	return store.IndexedJob{
		Job: jobs.Job{
			ID: r.ID, V1: sha512.Sum512(action), Iterations: 1, Kind: kind,
			Priority: uint8(min(max(inv.Priority, 0), jobs.MaxPriority)), CreatedAt: r.Time,
		},
		Task: jobs.Task{
			Name: display.ClipName(r.Name), Tags: jobs.Tags{Run: inv.Tag, Label: display.ClipName(inv.Label), Output: display.ClipName(r.OutputName)},
			Retries: inv.Retries, Needs: jobs.Needs{Arch: jobs.NoArch}, Action: action,
		},
	}
}

func kindOf(inv *journal.Invocation) string {
	if jobs.CheckKind("", inv.Kind) != nil {
		return "run"
	}
	return inv.Kind
}

func workerOf(inv *journal.Invocation) string {
	if inv.Worker == "" {
		return jobs.RunWorkerPrefix + inv.Host
	}
	return inv.Worker
}

// encodeAction returns the action of a job. Arguments that do not fit are replaced by a note.
func encodeAction(kind string, args []string) []byte {
	a := jobs.Action{Kind: kind, Args: make([]jobs.Arg, len(args))}
	for i, arg := range args {
		a.Args[i] = jobs.Arg(arg)
	}
	for kept := len(args) / 2; ; kept /= 2 {
		if action, err := a.Encode(); err == nil {
			return action
		}
		a.Args = append(a.Args[:kept], jobs.Arg(fmt.Sprintf("[%s]", jobs.Plural(len(args)-kept, "more argument"))))
	}
}

// nextSource returns a job's Source after a record. The log of an earlier attempt stays in its segment.
func nextSource(old *jobs.Source, r *journal.Record) *jobs.Source {
	src := &jobs.Source{Segment: r.Source.Name, Revision: r.Revision}
	if old == nil {
		return src
	}
	src.Log = old.Log
	if old.Segment != src.Segment && old.Log.Size > 0 {
		src.Log.Segment = cmp.Or(old.Log.Segment, old.Segment)
	}
	return src
}

// reopen undoes the end of a job.
func reopen(j *store.IndexedJob) {
	if !j.Job.Ended() {
		return
	}
	was, t := j.Job, j.Task
	j.Job = jobs.Job{ID: was.ID, V1: was.V1, Iterations: 1, Kind: was.Kind, Priority: was.Priority, Origin: was.Origin, CreatedAt: was.CreatedAt, GCAfter: was.GCAfter}
	j.Task = jobs.Task{Name: t.Name, Tags: t.Tags, Retries: t.Retries, Needs: t.Needs, Action: t.Action, Source: t.Source, Attempt: t.Attempt, Tries: t.Tries}
}

// requeue ends the lease of a job whose attempt was interrupted.
func requeue(j *store.IndexedJob) bool {
	if j.Task.Phase != jobs.Leased {
		return false
	}
	j.Task = j.Task.HandBack()
	j.Task.Period = 0
	return true
}

// cancel ends an open job.
func cancel(j *store.IndexedJob, at time.Time) (isChanged bool) {
	requeue(j)
	j.Job, isChanged = j.Job.Cancel(at)
	j.Task.Phase = jobs.Over
	return isChanged
}

// endAttempt records the attempt of r. A second record of an attempt replaces the first.
func endAttempt(j *store.IndexedJob, r *journal.Record) {
	requeue(j)

	t, try := &j.Task, r.Attempt
	t.Attempt = max(t.Attempt, 1)
	if try.At.IsZero() && r.State != journal.Done { // the job has failed without an attempt
		try.At = r.Time
	} else {
		t.Source.Log = extentOf(r.Log)
	}

	try.Secs = math.Round(try.Secs*1e6) / 1e6 // as in a worker's report
	try.Worker = cmp.Or(try.Worker, workerOf(r.Source.Invocation))
	try.Error = strings.ToValidUTF8(try.Error[:min(len(try.Error), jobs.MaxErrBytes)], "")

	tries := t.Tries
	if n := len(tries); n > 0 && tries[n-1].At.Equal(try.At) {
		tries = tries[:n-1]
	}
	t.Tries = append(slices.Clip(tries[max(len(tries)+1-jobs.MaxTries, 0):]), try)
}

func complete(j *store.IndexedJob, r *journal.Record) {
	j.Job, _ = j.Job.Complete(r.Sum, r.Time)
	t := &j.Task
	t.Output.Size = r.Output.Size
	if r.Output.Location != journal.Nowhere || r.Output.Size == 0 {
		t.Source.Output = extentOf(r.Output)
		return
	}
	j.Job.Expired, t.Expired = true, true
	t.Delivered = t.Tags.Output != ""
}

func extentOf(b journal.Blob) jobs.Extent {
	return jobs.Extent{Location: uint8(b.Location), Offset: b.Offset, Size: b.Size, CRC: b.CRC}
}

func blobOf(e jobs.Extent) journal.Blob {
	return journal.Blob{Location: journal.Location(e.Location), Offset: e.Offset, Size: e.Size, CRC: e.CRC}
}
