package legacy

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/run/journal"
)

// State is the progress of a job.
type State string

const (
	// Imported jobs were submitted by a release without journals. Only Name and WasDone are set.
	Imported State = "imported"
	Queued   State = "queued"  // offered to workers
	Started  State = "started" // the program is running, or was cut off
	Failed   State = "failed"
	Done     State = "done"
	// Forgotten jobs belong to a finished invocation, and run again next time. Only Generation matters.
	Forgotten State = "forgotten"
)

// Entry is the state of one job of a run. Entries are lines of the journal, a log on the user's machine
// from which a later invocation (process) resumes the run. The last entry of a job wins.
type Entry struct {
	Job   string   `json:"job"` // identifies the job, independently of the input's state
	State State    `json:"state"`
	Name  jobs.Arg `json:"name,omitempty"` // of the input
	// IsFile reports whether Name was a file when the job started.
	IsFile bool `json:"file,omitempty"`

	Key        string  `json:"key,omitempty"`
	Generation int     `json:"generation,omitempty"` // how often the job needed a new idempotency Key
	ID         jobs.ID `json:"id,omitzero"`
	Recipe     string  `json:"recipe,omitempty"`  // a hash of everything but the input that determines the result
	Version    string  `json:"version,omitempty"` // Invocation.Version when the job ran
	// Input is the input file's Stamp (size, times or hash): after the job for the state Done, otherwise before.
	Input journal.Stamp `json:"input,omitzero"`

	// HasRun is set if the program was started on this machine. Target is the Stamp of the output file
	// before the first attempt.
	HasRun bool          `json:"ran,omitempty"`
	Target journal.Stamp `json:"target,omitzero"`

	Size     int64  `json:"size,omitempty"`   // of the output
	IsStored bool   `json:"stored,omitempty"` // the node keeps a copy of the output
	SHA512   string `json:"sha512,omitempty"` // of an output file
	// Output is the whole output if the output is small and the job changed the input, since such a job
	// must not run again.
	Output []byte `json:"output,omitempty"`
	// WroteTarget is set if the program wrote the output file itself.
	WroteTarget bool `json:"wrote_target,omitempty"`
	// LostFiles names the files left on a worker by the job.
	LostFiles []string `json:"lost_files,omitempty"`
	WasDone   bool     `json:"was_done,omitempty"` // an Imported job has a result

	by   string // the ID of the invocation that wrote the entry
	line int    // orders the entries of a journal
}

// IsDone reports whether the job has a result.
func (e *Entry) IsDone() bool { return e.State == Done || e.State == Imported && e.WasDone }

// Invocation describes a process that has worked on the run.
type Invocation struct {
	Time    time.Time  `json:"time"`
	Host    string     `json:"host"`
	Dir     jobs.Arg   `json:"dir"`
	Command []jobs.Arg `json:"command"`
	Tag     string     `json:"tag"` // the run's name at the node
	Node    string     `json:"node,omitempty"`
	// Family is the identity of the run without its node.
	Family string `json:"family,omitempty"`
	Key    string `json:"key,omitempty"` // --key: no job runs twice, even after the run has finished
	// Programs has a fingerprint of the program and of each script named by the command, and Version is
	// a hash of Programs.
	Programs map[string]string `json:"programs,omitempty"`
	Version  string            `json:"version,omitempty"`
}

// event is a change to a whole invocation or run.
type event string

const (
	finished  event = "finished"   // the invocation delivered all outputs
	cancelled event = "cancelled"  // a user cancelled the run
	localOnly event = "local-only" // the command writes files, so only local slots may be used
)

// line is one line of a journal. By and one other field are set.
type line struct {
	By    string      `json:"by"`
	Entry *Entry      `json:"entry,omitempty"`
	Begin *Invocation `json:"begin,omitempty"`
	Event event       `json:"event,omitempty"`
}

// history is the result of replaying a journal.
type history struct {
	entries     map[string]*Entry
	invocations map[string]*Invocation
	events      map[event]bool
	first, last *Invocation
	lines       int
}

func newHistory() *history {
	return &history{entries: map[string]*Entry{}, invocations: map[string]*Invocation{}, events: map[event]bool{}}
}

// replay applies the complete lines of r, except the lines of the invocation skip, and returns the length
// of all complete lines. Damaged lines are ignored: a power cut or a full disk may leave a partial line.
func (h *history) replay(r *bufio.Reader, skip string) (n int64, err error) {
	own := []byte(`{"by":"` + skip + `"`)
	for {
		text, err := r.ReadBytes('\n')
		if err == io.EOF {
			return n, nil
		}
		if err != nil {
			return n, err
		}
		n += int64(len(text))
		var l line
		if !bytes.HasPrefix(text, own) && json.Unmarshal(text, &l) == nil {
			h.apply(l)
		}
	}
}

func (h *history) apply(l line) {
	switch {
	case l.Entry != nil:
		h.lines++
		l.Entry.by, l.Entry.line = l.By, h.lines
		l.Entry.packStrings()
		h.entries[l.Entry.Job] = l.Entry
	case l.Begin != nil:
		h.invocations[l.By], h.last = l.Begin, l.Begin
		if h.first == nil {
			h.first = l.Begin
		}
		delete(h.events, finished)
	case l.Event == finished && !h.isKeyed():
		for _, e := range h.entries {
			if e.by == l.By {
				e.forget()
			}
		}
	case l.Event != "":
		h.events[l.Event] = true
	}
}

// packStrings moves the entry's strings into one allocation. The garbage collector visits every
// allocation, and a history may have millions of entries.
func (e *Entry) packStrings() {
	fields := [...]*string{&e.Job, (*string)(&e.State), (*string)(&e.Name), &e.Key, &e.Recipe, &e.Version, &e.SHA512, &e.by}
	var values [len(fields)]string
	for i, f := range fields {
		values[i] = *f
	}
	all := strings.Join(values[:], "")
	for _, f := range fields {
		*f, all = all[:len(*f)], all[len(*f):]
	}
}

func (e *Entry) forget() {
	*e = Entry{Job: e.Job, State: Forgotten, Generation: e.Generation, by: e.by}
}

// isKeyed reports whether the run has --key. Such a run forgets no job.
func (h *history) isKeyed() bool { return h.first != nil && h.first.Key != "" }

// isUnfinished reports whether a later invocation would resume the run.
func (h *history) isUnfinished() bool {
	for _, e := range h.entries {
		if e.State != Forgotten {
			return !h.events[finished]
		}
	}
	return false
}

// write writes the shortest journal for this history.
func (h *history) write(w io.Writer) error {
	used := map[string]bool{}
	for _, e := range h.entries {
		used[e.Version] = true
	}
	var lines []line
	for _, id := range slices.SortedFunc(maps.Keys(h.invocations), func(a, b string) int {
		return h.invocations[a].Time.Compare(h.invocations[b].Time)
	}) {
		if inv := h.invocations[id]; inv == h.first || inv == h.last || used[inv.Version] {
			delete(used, inv.Version)
			lines = append(lines, line{By: id, Begin: inv})
		}
	}
	for ev := range h.events {
		lines = append(lines, line{Event: ev})
	}
	for _, e := range h.entries {
		lines = append(lines, line{By: e.by, Entry: e})
	}
	out := bufio.NewWriter(w)
	enc := json.NewEncoder(out)
	for _, l := range lines {
		if err := enc.Encode(l); err != nil {
			return err
		}
	}
	return out.Flush()
}
