package legacy

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
)

// states maps the state of an entry to the state of its record.
var states = map[string]journal.State{
	"queued": journal.Queued, "started": journal.Started, "failed": journal.Failed, "done": journal.Done,
	stateImported: journal.Queued,
}

// stateImported is the state of a job that 0.2.0 has submitted. Its entry has only Name and WasDone.
const stateImported = "imported"

// entry is the state of one job. The last entry of a job wins. Most fields are as in journal.Record.
type entry struct {
	Job    string   `json:"job"`
	State  string   `json:"state"`
	Name   jobs.Arg `json:"name"`
	IsFile bool     `json:"file"`

	Key        string        `json:"key"`
	Generation int           `json:"generation"`
	ID         jobs.ID       `json:"id"`
	Recipe     string        `json:"recipe"`
	Version    string        `json:"version"` // Invocation.Version when the job ran
	Input      journal.Stamp `json:"input"`
	HasRun     bool          `json:"ran"` // the program was started on this machine
	Target     journal.Stamp `json:"target"`

	Size        int64    `json:"size"`   // size of the output
	IsStored    bool     `json:"stored"` // the node keeps a copy of the output
	SHA512      string   `json:"sha512"` // hash of the output file
	Output      []byte   `json:"output"` // see Record.Inline
	WroteTarget bool     `json:"wrote_target"`
	LostFiles   []string `json:"lost_files"`
	WasDone     bool     `json:"was_done"`

	by   string // the ID of the invocation that wrote the entry
	line int    // orders the entries of a journal
}

// state returns the state of the entry's record.
func (e *entry) state() journal.State {
	if e.WasDone {
		return journal.Done
	}
	return cmp.Or(states[e.State], journal.Forgotten)
}

// line is one line of a journal. By and one other field are set. Invocations and events have the same JSON in
// both formats.
type line struct {
	By    string              `json:"by"`
	Entry *entry              `json:"entry"`
	Begin *journal.Invocation `json:"begin"`
	Event journal.EventType   `json:"event"`
}

// history is the result of replaying a journal.
type history struct {
	entries     map[string]*entry
	invocations map[string]*journal.Invocation
	events      map[journal.EventType]bool
	first, last *journal.Invocation
	lines       int // number of entries replayed; see entry.line
}

func newHistory() *history {
	return &history{entries: map[string]*entry{}, invocations: map[string]*journal.Invocation{}, events: map[journal.EventType]bool{}}
}

// replay applies the lines of a journal. Damaged lines are ignored: a power cut or a full disk may leave a
// partial line.
func (h *history) replay(log io.Reader) error {
	r := bufio.NewReaderSize(log, 64<<10)
	for {
		text, err := r.ReadBytes('\n')
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		var l line
		if json.Unmarshal(text, &l) == nil {
			h.apply(l)
		}
	}
}

func (h *history) apply(l line) {
	switch {
	case l.Entry != nil:
		h.lines++
		l.Entry.by, l.Entry.line = l.By, h.lines
		h.entries[l.Entry.Job] = l.Entry
	case l.Begin != nil:
		h.invocations[l.By], h.last = l.Begin, l.Begin
		if h.first == nil {
			h.first = l.Begin
		}
		delete(h.events, journal.EventFinished)
	case l.Event == journal.EventFinished && !h.isKeyed():
		for _, e := range h.entries {
			if e.by == l.By {
				*e = entry{Job: e.Job, Generation: e.Generation} // an entry without a state converts to journal.Forgotten
			}
		}
	case l.Event != "":
		h.events[l.Event] = true
	}
}

// isKeyed reports whether the run has --key. Such a run keeps its entries after it finishes.
func (h *history) isKeyed() bool { return h.first != nil && h.first.Key != "" }
