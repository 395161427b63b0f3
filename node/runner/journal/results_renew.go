package journal

import (
	"slices"
	"time"
)

// This file keeps the attempts that runs rely on from expiring. To renew an attempt is to append a copy that differs only
// in its Time. The copy has the old Author, so a changed command is still noticed.

// RenewalAge is the age from which an attempt that is in use is renewed.
const RenewalAge = recordRetention / 2

// attemptID identifies an attempt in any resultIndex of its directory.
type attemptID struct {
	job  jobKey
	time int64
}

func (a *Attempt) id() attemptID { return attemptID{a.jobKey(), a.Time.UnixNano()} }

// Retain marks attempts for Renew, if one of them is older than RenewalAge. They are renewed together, so that they keep
// their order. Nil attempts are ignored.
func (r *Results) Retain(attempts ...*Attempt) {
	isDue := func(a *Attempt) bool { return a != nil && time.Since(a.Time) > RenewalAge }
	if !slices.ContainsFunc(attempts, isDue) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range attempts {
		if a != nil {
			r.retained[a.id()] = true
		}
	}
}

// Renew renews the attempts of Retain, in a new log. It must not be called concurrently with Retain.
func (r *Results) Renew() error {
	if len(r.retained) == 0 {
		return nil
	}
	now := time.Now()
	// Read the logs again, so that an attempt that was erased or superseded meanwhile does not return.
	x := newResultIndex(r.index.dir, now)
	x.expiry = r.index.expiry
	x.readAll()
	var copies []*Attempt
	for _, a := range x.list() {
		last := x.byJob[a.jobKey()]
		if !r.retained[a.id()] || a.State == Started || last.State == Started {
			continue // a copy of a Started attempt would outlast its end, and any other copy would hide it
		}
		// An attempt that supersedes a part of a must stay the later one, so it is renewed too.
		r.retained[last.id()] = true
		for _, f := range a.Files {
			r.retained[x.byFile[f.Name].id()] = true
		}
		renewed := *a
		renewed.Time = now.Add(time.Duration(len(copies)))
		copies = append(copies, &renewed)
	}
	if err := writeLog(x.dir, copies); err != nil {
		return err
	}
	r.mergeIfDue()
	return nil
}
