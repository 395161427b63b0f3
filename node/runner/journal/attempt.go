package journal

import (
	"encoding/binary"
	"encoding/json"
	"slices"
	"time"

	"workmanager/jobs"
)

// Attempt is an entry of Results: what one execution of a job has done to its declared results. All names are
// free of symbolic links, and relative to the working directory if they are inside it.
type Attempt struct {
	Author *Author
	// State is Done after a success, Failed after any other ending, or Started if no end was recorded. Released marks
	// an entry that describes no execution, and holds only the state of some files in Inputs.
	State       State
	Began, Time time.Time
	Job         Hash
	ID          jobs.ID

	// Line is a hash of the job's input or cells, and Words is a hash of its expanded command. Neither depends on how a
	// path is spelled.
	Line, Words Hash
	IsFile      bool
	Inputs      []File // only for Done, apart from the entries of HasCreated
	HasGrown    bool   // see Record
	InputChange InputChange
	Doubts      []Doubt // their files are named as the command spells them

	Patterns []string // the patterns of the declared results
	// Files has the results that the attempt has written, as it left them. Their role is Written for stdout.
	Files []File
	// Ctime is the latest ctime, as of Time, among the files that match Patterns. A matching file with a later ctime has
	// changed since. If State is Done, Ctime covers only a file that stdout is about to replace.
	Ctime int64
	// IsShared is set if a concurrent attempt had an overlapping pattern, and so may have written some of Files.
	IsShared bool
}

// Author describes the invocation and the version of the command that an Attempt belongs to.
type Author struct {
	Scope   string `json:"scope"`
	Segment string `json:"segment"`
	// Command is a hash of the command with its placeholders. Declared is a hash of its result patterns.
	Command  string            `json:"command"`
	Declared string            `json:"declared"`
	Programs map[string]string `json:"programs,omitempty"` // see Invocation
	// Changed has the keys of Programs whose files have changed while the invocation's jobs ran.
	Changed []string `json:"changed,omitempty"`
}

// isLive reports whether the author's process is still running.
func (a *Author) isLive(state string) bool {
	s := newSegment(state, a.Scope, a.Segment)
	return s.ReadInvocation() == nil && s.Invocation != nil && s.IsLive()
}

// Left reports whether a file is unchanged since the attempt wrote it.
func (a *Attempt) Left(name string, now Stamp) bool {
	return slices.ContainsFunc(a.Files, func(f File) bool { return f.Name == name && f.Stamp.HasSameSizeAndMtime(now) })
}

// IsCutShort reports whether a is a success, and a power cut has lost the end of a file that its program wrote. a may be nil.
func (a *Attempt) IsCutShort(name string, now Stamp) bool {
	if a == nil || a.State != Done {
		return false
	}
	f := FindFile(a.Files, name)
	return f != nil && f.Role != Written && f.IsCutShort(now, a.Began, a.Time)
}

// HasCreated reports whether a result that the job's line or a cell names is known to be no input, since it did not exist
// before the job first ran. Inputs has such a result with the role Returned. a may be nil.
func (a *Attempt) HasCreated(name string) bool {
	return a != nil && slices.Contains(a.Inputs, File{Name: name, Role: Returned})
}

// appendAttemptFrame appends the frame of an attempt. It omits a.Author, which is stored in an earlier frame.
func appendAttemptFrame(b []byte, a *Attempt) []byte {
	start := len(b)
	b = append(b, make([]byte, frameHeaderSize)...)
	b = append(b, typeAttempt)
	b = binary.AppendVarint(b, int64(a.State))
	b = appendTime(b, a.Began)
	b = appendTime(b, a.Time)
	for _, field := range [...][]byte{a.Job[:], a.ID[:], a.Line[:], a.Words[:]} {
		b = append(b, field...)
	}
	for _, field := range [...]bool{a.IsFile, a.HasGrown, a.IsShared} {
		b = appendBool(b, field)
	}
	b = binary.AppendVarint(b, a.Ctime)
	b = appendStrings(b, a.Patterns)
	b = appendFiles(b, a.Inputs)
	b = appendFiles(b, a.Files)
	b = appendDoubts(b, a.InputChange, a.Doubts)
	fillFrameHeader(b[start:])
	return b
}

// decodeAuthor returns nil if the payload is not an author's.
func decodeAuthor(payload []byte) *Author {
	a := new(Author)
	if payload[0] != typeAuthor || json.Unmarshal(payload[1:], a) != nil {
		return nil
	}
	return a
}

func decodeAttempt(payload []byte) (*Attempt, error) {
	d := decoder{rest: payload[1:]}
	a := &Attempt{State: State(d.int()), Began: d.time(), Time: d.time()}
	for _, field := range [...][]byte{a.Job[:], a.ID[:], a.Line[:], a.Words[:]} {
		copy(field, d.bytes(int64(len(field))))
	}
	for _, field := range [...]*bool{&a.IsFile, &a.HasGrown, &a.IsShared} {
		*field = d.bool()
	}
	a.Ctime = d.int()
	a.Patterns = d.strings()
	a.Inputs = d.files()
	a.Files = d.files()
	a.InputChange, a.Doubts = d.doubts()
	return a, d.err
}
