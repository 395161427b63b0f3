package journal

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The retention of finished runs. The durations are a node's defaults.
const (
	outputRetention = 7 * 24 * time.Hour
	recordRetention = 30 * 24 * time.Hour
	historyBudget   = 1 << 30 // in bytes; limits the history, and separately the journals of results
	// leftoverGracePeriod is how long a file that looks abandoned may still be in use.
	leftoverGracePeriod = time.Hour
)

// inboxName is the directory through which runs of 0.2.0 and 0.3.0 passed outputs to the private node.
const inboxName = "outputs"

const (
	// sweptName is the file that each sweep touches.
	sweptName     = "swept"
	sweepInterval = 15 * time.Minute
	// Each MiB that an invocation has added brings the next sweep forward by sweepAdvance.
	sweepAdvance = 15 * time.Second
)

// Sweep deletes expired history and --key scopes, and the leftovers of killed runs. It never deletes what an
// unfinished run needs. addedBytes is the size of the caller's segment. Most calls return after one system
// call, since no sweep is due. Sweeps may overlap, and what fails is left to the next one.
func Sweep(state string, now time.Time, addedBytes int64) {
	marker := filepath.Join(state, sweptName)
	advance := time.Duration(addedBytes>>20) * sweepAdvance
	last := modTime(marker).Add(-advance)
	if now.Sub(last).Abs() < sweepInterval { // Abs, since the clock may have been set back
		if advance > 0 {
			_ = os.Chtimes(marker, last, last)
		}
		return
	}
	if CheckFormat(state) != nil {
		return
	}
	_ = os.WriteFile(marker, nil, 0o600)
	_ = os.Chtimes(marker, now, now)

	sweepHistory(state, now, historyBudget)
	sweepResults(state, now, historyBudget)
	scopes, _ := Scopes(state)
	for _, scope := range scopes {
		sweepScope(state, scope, now)
	}
	removeOld(state, now, outputPrefix, "workmanager-"+outputPrefix, StagingPrefix)
	removeOld(filepath.Join(state, inboxName), now.Add(-outputRetention), "")
}

func modTime(path string) time.Time { return time.Unix(0, Stat(path).Mtime) }

// Renew restarts the retention period of the outputs of a segment under --key. Only the first call has an effect.
func (s *Segment) Renew() {
	if !IsKeyScope(s.Scope) {
		return
	}
	s.renewal.Do(func() {
		_ = os.Chtimes(s.path(journalName), time.Time{}, time.Now()) // the next run that reuses an output tries again
	})
}

// age returns the time since the segment's last entry or renewal, or without a journal since its last change.
func (s *Segment) age(now time.Time) time.Duration {
	if stamp := s.JournalStamp(); stamp.Exists() {
		return now.Sub(time.Unix(0, stamp.Mtime))
	}
	return now.Sub(modTime(s.Dir))
}

// removeOld deletes the abandoned entries of dir whose names have one of the prefixes.
func removeOld(dir string, now time.Time, prefixes ...string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		isMatch := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Name(), prefix) })
		if isMatch && now.Sub(modTime(path)) > leftoverGracePeriod {
			_ = os.RemoveAll(path)
		}
	}
}

// sweepHistory deletes expired outputs and records, and then the oldest that exceed the budget.
func sweepHistory(state string, now time.Time, budget int64) {
	type usage struct {
		*Segment
		age              time.Duration
		records, outputs int64
	}

	var history []usage
	var records, outputs int64
	segments, _ := ScopeSegments(state, "")
	for _, s := range segments {
		age := s.age(now)
		if age > recordRetention || !s.JournalStamp().Exists() {
			_ = s.Remove()
			continue
		}

		total, stored := s.Size()
		u := usage{s, age, total - stored, stored}
		history = append(history, u)
		records += u.records
		outputs += u.outputs
	}

	slices.SortStableFunc(history, func(a, b usage) int { return cmp.Compare(b.age, a.age) })
	for _, u := range history {
		isDue := u.age > outputRetention || records+outputs > budget
		if isDue && u.outputs > 0 {
			u.RemoveOutputs()
			outputs -= u.outputs
		}
	}

	for _, u := range history {
		if records > budget {
			_ = u.Remove()
			records -= u.records
		}
	}
}

// sweepScope deletes a scope that has nothing to resume or has expired, and the expired outputs of finished --key runs.
func sweepScope(state, scope string, now time.Time) {
	dir := scopeDir(state, scope)
	idle := now.Sub(modTime(dir)) // every invocation changes the directory, even if it leaves no segment
	segments, err := ScopeSegments(state, scope)
	if err != nil {
		return
	}

	for _, s := range segments {
		age := s.age(now)
		idle = min(idle, age)
		if age < leftoverGracePeriod || s.ReadInvocation() != nil {
			continue
		}
		if s.Invocation == nil {
			_ = s.Remove()
		} else if !s.IsLive() {
			removeOld(s.Dir, now, logPrefix)
		}
	}

	if !IsKeyScope(scope) && idle < leftoverGracePeriod {
		return
	}

	runs, err := listScope(state, scope)
	if err != nil {
		return
	}

	isNeeded := idle < leftoverGracePeriod
	for _, r := range runs {
		if r.Invocation.Key != "" && idle < recordRetention {
			isNeeded = true
		}
		if r.isUnfinished {
			isNeeded = true
			continue
		}
		for _, s := range r.Segments {
			if s.age(now) > outputRetention {
				s.RemoveOutputs()
			}
		}
	}

	if !isNeeded {
		_ = Retire(segments, KeepNothing)
		_ = os.Remove(filepath.Join(dir, controlName)) // Retire ignores a scope without segments
		_ = os.Remove(dir)
	}
}
