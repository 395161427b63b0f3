package journal

import (
	"fmt"
	"slices"
	"time"
)

// Info summarizes the segments of a run.
type Info struct {
	ID   string // see Invocation.Run
	Name string // the random seed of the jobs' idempotency keys
	// Invocation is the latest one. Its Command is empty if the run is recorded only at a node; see Past.IsUnlisted.
	Invocation   *Invocation
	Segments     []*Segment // oldest first
	Began        time.Time
	Done, Failed int
	CutOff       int   // jobs whose invocation ended while the program was running
	Bytes        int64 // total size of all files
	PID          int   // the process ID of a live invocation, or 0

	isUnfinished bool
}

// List returns the unfinished and the active runs, oldest first.
func List(state string) (runs []Info, _ error) {
	if err := CheckFormat(state); err != nil {
		return nil, err
	}

	scopes, err := Scopes(state)
	if err != nil {
		return nil, fmt.Errorf("list the runs: %w", err)
	}

	for _, scope := range scopes {
		all, err := listScope(state, scope)
		if err != nil {
			return nil, err
		}
		runs = append(runs, slices.DeleteFunc(all, func(r Info) bool { return !r.isUnfinished })...)
	}

	slices.SortStableFunc(runs, func(a, b Info) int { return a.Began.Compare(b.Began) })
	return runs, nil
}

// ListHistory returns the finished and the removed runs without --key, oldest first.
func ListHistory(state string) ([]Info, error) {
	if err := CheckFormat(state); err != nil {
		return nil, err
	}
	return listScope(state, "")
}

// listScope returns all runs of a scope, oldest first.
func listScope(state, scope string) (runs []Info, _ error) {
	segments, err := ScopeSegments(state, scope)
	if err != nil {
		return nil, fmt.Errorf("list the runs: %w", err)
	}

	indexes := map[string]int{}
	for _, s := range segments {
		if err := s.ReadInvocation(); err != nil {
			return nil, fmt.Errorf("list the runs: %w", err)
		}
		inv := s.Invocation
		if inv == nil {
			continue
		}

		identity := inv.Run
		if scope == "" { // the history may have several runs of one command, which only their names tell apart
			identity += inv.Name
		}
		i, ok := indexes[identity]
		if !ok {
			i = len(runs)
			indexes[identity] = i
			runs = append(runs, Info{ID: inv.Run, Name: inv.Name, Began: inv.Time})
		}

		runs[i].Invocation = inv
		runs[i].Segments = append(runs[i].Segments, s)
	}

	for i := range runs {
		if err := runs[i].summarize(); err != nil {
			return nil, fmt.Errorf("list the runs: %w", err)
		}
	}
	return runs, nil
}

// summarize sets the fields that derive from the segments. Unlike view.readNewEntries, it never removes the file "live" of
// an invocation that seems dead, so a process that is only frozen does not get ErrEvicted.
func (r *Info) summarize() error {
	var latest positions
	isLive := make([]bool, len(r.Segments))
	isFinished := make([]bool, len(r.Segments))
	isHistory := r.Segments[0].Scope == ""
	for i, s := range r.Segments {
		size, _ := s.Size()
		r.Bytes += size
		isLive[i] = s.IsLive()
		if isLive[i] {
			r.PID = s.Invocation.PID
		}
		_, err := s.scan(0, func(_ int64, frame []byte) error {
			payload := frame[frameHeaderSize:]
			if !isRecord(payload) {
				e, err := decodeEntry(payload)
				if err == nil && e.Event != nil && e.Event.Type == EventFinished {
					isFinished[i] = true
				}
				return nil
			}
			h := decodeHeader(payload)
			hidesResult := isHistory && h.state == Forgotten // in the history, the job's earlier outcome counts
			if !h.state.isProgress() || hidesResult {
				return nil
			}
			latest.add(position{job: h.job, peer: int32(i), revision: h.revision, state: h.state})
			return nil
		})
		if err != nil {
			return err
		}
	}

	isKeyed := r.Invocation.Key != ""       // the run has a --key
	finishForgets := !isKeyed && !isHistory // the jobs of a finished invocation no longer count
	hasJobs := false
	for _, at := range latest.all {
		isOver := finishForgets && isFinished[at.peer]
		if at.state == Forgotten || isOver {
			continue
		}
		hasJobs = true
		switch {
		case at.state == Done:
			r.Done++
		case at.state == Failed:
			r.Failed++
		case at.state == Started && !isLive[at.peer]:
			r.CutOff++
		}
	}
	switch {
	case r.PID != 0:
		r.isUnfinished = true
	case isKeyed:
		r.isUnfinished = hasJobs && !isFinished[len(isFinished)-1]
	default:
		r.isUnfinished = hasJobs || r.Invocation.isUnlisted()
	}
	return nil
}

// isUnlisted reports whether the invocation is a placeholder for a run whose jobs are recorded only at its node.
func (inv *Invocation) isUnlisted() bool { return inv.IsImported && len(inv.Command) == 0 }

// Remove ends an inactive run, so that its command starts over. A local run with --key is only
// marked as finished, since no job of a key runs twice.
func (r *Info) Remove(how Disposal) error {
	for _, s := range r.Segments {
		if s.IsLive() {
			return fmt.Errorf("the run is active in %s; stop it first", s.Invocation.Process())
		}
	}

	last := r.Segments[len(r.Segments)-1]
	if !IsKeyScope(last.Scope) {
		return Retire(r.Segments, how)
	}

	inv := *r.Invocation
	inv.IsImported = false
	w, err := Create(last.state, last.Scope, inv)
	if err != nil {
		return err
	}
	defer w.Close()

	if err := w.AppendEvent(Event{Type: EventFinished}); err != nil {
		return err
	}
	return w.Sync()
}
