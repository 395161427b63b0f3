package journal

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// Hash identifies a job within its run, independently of the state of its input.
type Hash [10]byte

// State is the progress of a job. The values are stored.
type State uint8

const (
	Claimed   State = 1 // an invocation has reserved the job, which waits for a slot
	Released  State = 2 // the invocation has withdrawn its claim
	Queued    State = 3 // submitted to a node
	Started   State = 4 // the program is running, or was cut off
	Retrying  State = 5 // an attempt has failed, and another follows
	Failed    State = 6
	Cancelled State = 7
	Done      State = 8
	Forgotten State = 9  // the job belongs to a finished invocation, and runs again next time
	Purged    State = 10 // a user has erased the job
	Receipt   State = 11 // a host has returned Record.Files, which are about to be renamed into place
)

// isProgress reports whether a record of this state replaces the job's earlier records.
func (s State) isProgress() bool { return s != Claimed && s != Released && s != Receipt }

// holdsClaim reports whether the writer of a record of this state still works on the job.
func (s State) holdsClaim() bool {
	return s == Claimed || s == Queued || s == Started || s == Receipt || s == Retrying
}

// Origin describes where a record's result comes from. The values are stored.
type Origin uint8

const (
	Own Origin = 0
	// Adopted means that another record with the same ID has the result: one of another run with the same --key.
	Adopted Origin = 1
	// Imported means that the job comes from a node's database, which does not store Job, Recipe or the stamps.
	Imported Origin = 2
)

// Record is the state of a job at one moment.
type Record struct {
	Job    Hash
	ID     jobs.ID // zero for a lock, and for a job that its node has not received yet
	State  State
	Origin Origin
	// Revision orders the records of a job in different segments. Within a segment, a later record
	// wins unless its revision is lower.
	Revision uint32
	Time     time.Time
	Name     string // the input's name
	IsFile   bool   // Name was a file when the job started

	// Args and OutputName describe the job for lists. Only Claimed has them.
	Args       []string
	OutputName string

	Key        string // the idempotency key, if the job is at a node
	Generation int    // how often the job has needed a new key and ID
	Recipe     string // a hash of everything but the input that determines the result
	// Input is the stamp of the input file: taken after the job in a Done record, and otherwise before it.
	Input Stamp
	// Target is the stamp of the output file before the first attempt. WroteTarget is set if the program wrote that file
	// itself. A Done record of such a job has the stamp after the attempt instead, except up to 0.18.0.
	Target      Stamp
	WroteTarget bool

	// Files lists the further inputs as they were before the job, and in a Done record also the files that the job wrote.
	// HasFiles is false in records stored up to 0.3.0, which do not track such files.
	Files    []File
	HasFiles bool
	// HasGrown is set if another process seems to have appended to the input during the latest success.
	HasGrown bool
	// InputChange and Doubts are set only in a Done record.
	InputChange InputChange
	Doubts      []Doubt

	// Attempt has the host and slot in a Started record. In later states it is the attempt that has just ended.
	// A job that fails without an attempt has only Attempt.Error.
	Attempt jobs.Try
	Log     Blob // the end of stderr; after a failure, an encoded jobs.Log
	Output  Blob
	Sum     jobs.Value // the SHA-512 of an output that was written to a file
	// Inline is a copy of a small output. It is kept in the record if the job has changed its input, and so must not run again.
	Inline    []byte
	LostFiles []string // files that the job left on a worker or host

	// Source is the segment from which the record was read, and is not stored.
	Source *Segment
}

// File is a file of a job in addition to its input and its output file.
type File struct {
	Name  string
	Stamp Stamp
	Role  Role
}

// Role describes what a File is to its job. The values are stored.
type Role uint8

const (
	Read     Role = 0 // a further input
	Written  Role = 1 // the job has created or changed it, so it is not an input
	Returned Role = 2 // a match of --return that the job has written

	// These two roles occur only in a Receipt record and in Attempt.Files. A later attempt removes such a file, unless it
	// returns the file again.
	Received Role = 3 // a file that a host has returned, and that only this job has written
	Salvaged Role = 4 // a file that a host has returned from a failed attempt

	// Expansions marks a separator entry. The entries after it are inputs that a record without the separator does not
	// track. The first separator, stored since 0.5.0, has no name, and precedes the inputs that a script names through a
	// wildcard or a variable.
	Expansions Role = 5
)

// Location describes where the bytes of a Blob are. The values are stored.
type Location uint8

const (
	Nowhere   Location = 0 // empty, or only in the user's output file
	InOutputs Location = 1
	InFile    Location = 2
	AtNode    Location = 3
)

// Blob refers to stored bytes.
type Blob struct {
	Location Location
	Offset   int64 // the offset in the file "outputs", or N in the name "output-N"
	Size     int64
	CRC      uint32
}

// Invocation describes a process that works on a run. It is the first entry of a segment.
type Invocation struct {
	Time time.Time `json:"time"`
	Host string    `json:"host"`
	Boot string    `json:"boot,omitempty"` // distinguishes hosts with the same name
	PID  int       `json:"pid"`

	Run string `json:"run"` // the identity of the run: a hash of its command and directory
	// Family is the identity of the run without its node.
	Family string `json:"family,omitempty"`
	Name   string `json:"name"` // the random seed of the jobs' idempotency keys
	Tag    string `json:"tag"`  // the run's name in lists
	Node   string `json:"node,omitempty"`
	Key    string `json:"key,omitempty"`

	Dir      jobs.Arg   `json:"dir"`
	Command  []jobs.Arg `json:"command"`
	Kind     string     `json:"kind,omitempty"`
	Label    string     `json:"label,omitempty"`
	Worker   string     `json:"worker,omitempty"`
	Priority int        `json:"priority,omitempty"`
	Retries  int        `json:"retries,omitempty"`
	// HasStdin is set if the input is the program's stdin, and not an argument.
	HasStdin bool `json:"stdin,omitempty"`

	// Programs has a fingerprint of each program, file and variable that the command names, and Version is
	// a hash of Programs.
	Programs map[string]string `json:"programs,omitempty"`
	Version  string            `json:"version,omitempty"`

	// UsesHistory is set if the invocation skips the jobs that have succeeded in finished runs. See History.
	UsesHistory bool `json:"history,omitempty"`
	// IsImported is set if the segment was converted from the state of 0.2.0 or 0.3.0.
	IsImported bool `json:"imported,omitempty"`
}

// EventType is a change to a whole invocation or run.
type EventType string

const (
	EventProgress  EventType = "progress"
	EventFinished  EventType = "finished"   // the invocation has delivered all outputs
	EventCancelled EventType = "cancelled"  // a user has cancelled the run
	EventLocalOnly EventType = "local-only" // the command writes files, so workers must not get its jobs
	EventFailed    EventType = "failed"     // the invocation has ended by itself, with failed jobs
	// EventFilesChanged means that files that the command names have changed while jobs ran.
	EventFilesChanged EventType = "files-changed"
)

// Event is an entry that concerns no single job.
type Event struct {
	Type     EventType `json:"type"`
	Progress Progress  `json:"progress,omitzero"`
	Files    []string  `json:"files,omitempty"` // keys of Invocation.Programs
	Time     int64     `json:"time,omitempty"`  // of EventFailed, in Unix nanoseconds

	// ResumedAll, in EventFinished, is set if the invocation had every input that earlier ones had completed. The failed
	// inputs that it lacked were then corrected or removed.
	ResumedAll bool `json:"resumed_all,omitempty"`
}

// Progress has the totals of an invocation. They include the jobs that earlier invocations did.
type Progress struct {
	// Total is the number of inputs, or with IsGrowing the number read so far.
	Total     int     `json:"total"`
	IsGrowing bool    `json:"growing,omitempty"`
	Done      int     `json:"done"`
	Failed    int     `json:"failed"`
	Slots     []Slots `json:"slots,omitempty"`
}

// Slots is the number of programs that one machine runs at once.
type Slots struct {
	Host  string `json:"host"`
	Count int    `json:"count"`
}

// Entry is an element of a segment's journal. Exactly one field is set.
type Entry struct {
	Invocation *Invocation
	Record     *Record
	Event      *Event
}

// JobID returns the ID of a local job. It equals the ID that the private node gave the key up to 0.3.0.
func JobID(key string) jobs.ID { return jobs.KeyID("", "", key) }

// FindFile returns the file with the given name, or nil.
func FindFile(files []File, name string) *File {
	if i := slices.IndexFunc(files, func(f File) bool { return f.Name == name }); i >= 0 {
		return &files[i]
	}
	return nil
}
