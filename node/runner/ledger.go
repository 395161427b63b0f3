package runner

import (
	"crypto/subtle"
	"errors"
	"fmt"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
)

// ledger wraps the run's journal and applies the Policy to its errors: the run either stops or continues unrecorded. It is
// safe for concurrent use.
type ledger struct {
	needsRecord bool // see Policy
	locksInputs bool // see lockInputs
	observer    Observer
	abort       abortFunc

	scope   string           // the name of the run's scope; see package journal
	journal *journal.Journal // nil if it could not be opened
	isOff   atomic.Bool      // set once recording is disabled
	past    journal.Past     // what the journal records about the run's earlier invocations
	// traces lazily reads which files earlier attempts wrote, including those of finished runs. Few runs need it.
	traces func() map[journal.Hash]journal.Trace
	// siblings reads the records of the other runs with the same --key at a node.
	siblings func() map[string]*journal.Record
	// history is nil without Policy.UsesHistory.
	history *journal.History
}

// check handles an error of the journal, and returns it if the run stops.
func (l *ledger) check(err error) error {
	switch {
	case err == nil:
		return nil
	case l.needsRecord:
		return l.abort.fail(err)
	}
	if !l.isOff.Swap(true) {
		l.observer.Notice("warning: continuing without a record, so --resume will repeat jobs: " + err.Error())
	}
	return nil
}

// write calls f with this invocation's journal writer, unless recording is off.
func (l *ledger) write(f func(*journal.Writer) error) error {
	if l.isOff.Load() {
		return nil
	}
	return l.check(f(l.journal.Writer))
}

func (l *ledger) append(records ...journal.Record) error {
	return l.write(func(w *journal.Writer) error { return w.Append(records...) })
}

func (l *ledger) appendEvent(e journal.Event) error {
	return l.write(func(w *journal.Writer) error { return w.AppendEvent(e) })
}

func (l *ledger) sync() error { return l.write((*journal.Writer).Sync) }

// take returns the latest record of a job in another invocation, or nil.
func (l *ledger) take(job journal.Hash) *journal.Record {
	if l.journal == nil {
		return nil
	}
	return l.journal.Take(job)
}

// result returns the record of another run or release that has the result for an ID, or nil.
func (l *ledger) result(id jobs.ID) *journal.Record {
	if l.journal == nil || id == (jobs.ID{}) {
		return nil
	}
	return l.journal.Result(id)
}

// reserve calls f, which claims a job or takes a lock. A conflict with another invocation does not count as a journal error.
func (l *ledger) reserve(f func(*journal.Journal) error) error {
	if l.isOff.Load() {
		return nil
	}
	err := f(l.journal)
	if _, isBusy := errors.AsType[*journal.BusyError](err); isBusy || errors.Is(err, journal.ErrOutdated) {
		return err
	}
	return l.check(err)
}

func (l *ledger) lock(name string) error {
	return l.reserve(func(j *journal.Journal) error { return j.Lock(name) })
}

// inputSet identifies a set of jobs, in any order.
type inputSet struct {
	sum   journal.Hash
	count int
}

func (s *inputSet) add(job journal.Hash) {
	subtle.XORBytes(s.sum[:], s.sum[:], job[:])
	s.count++
}

// lockInputs fails if another process runs the command over the same inputs. A stream is identified
// by its first input.
func (l *ledger) lockInputs(set inputSet) error {
	if !l.locksInputs || set.count == 0 {
		return nil
	}
	return l.lock(fmt.Sprintf("inputs %x %d", set.sum, set.count))
}

// removeLeftovers removes the temporary file of a job's target, unless recording is off, as in Explain.
func (l *ledger) removeLeftovers(j *Job, key string) {
	if !l.isOff.Load() {
		j.Target.RemoveLeftovers(key)
	}
}
