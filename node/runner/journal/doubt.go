package journal

import "encoding/binary"

// Doubt is a reason why the results of a successful attempt may be wrong or incomplete.
type Doubt struct {
	Kind DoubtKind
	// Files has the results in doubt, as the job left them. It is empty if stdout is the only result.
	Files []File
}

// DoubtKind is the cause of a Doubt. The values are stored.
type DoubtKind uint8

const (
	InputReplaced  DoubtKind = 1 // an input changed while the job ran
	Unwritten      DoubtKind = 2 // the file existed before the attempt, which did not touch it
	Outdated       DoubtKind = 3 // like Unwritten, and the file was made from other inputs
	LeftOnHost     DoubtKind = 4 // the job wrote files on another machine that were not returned
	KilledChildren DoubtKind = 5 // children of the program were still running when it exited; stored up to 0.17.0
	Unwatched      DoubtKind = 6 // the file was restored from a record that lacks a newer input
)

// InputChange describes what became of a job's inputs during a successful attempt. The values are stored.
// A value above InputChanged identifies a change that concurrent jobs may have seen too; see NewInputChange.
type InputChange uint32

const (
	InputUnknown InputChange = 0 // a worker, or a release up to 0.5.0, ran the job
	InputKept    InputChange = 1
	InputChanged InputChange = 2
)

// NewInputChange returns the value that identifies a change, given a description of it.
func NewInputChange(description string) InputChange {
	sum := Digest(description)
	return max(InputChange(binary.BigEndian.Uint32(sum[:])), InputChanged)
}

// HasChanged reports whether an input is known to have changed.
func (c InputChange) HasChanged() bool { return c >= InputChanged }

// appendDoubts appends the optional last fields of a record or an attempt. Those stored up to 0.5.0 lack them.
func appendDoubts(b []byte, change InputChange, doubts []Doubt) []byte {
	if change == InputUnknown && len(doubts) == 0 {
		return b
	}
	b = binary.AppendVarint(b, int64(change))
	b = binary.AppendVarint(b, int64(len(doubts)))
	for _, doubt := range doubts {
		b = binary.AppendVarint(b, int64(doubt.Kind))
		b = appendFiles(b, doubt.Files)
	}
	return b
}

// doubts reads the fields of appendDoubts, if they are present.
func (d *decoder) doubts() (change InputChange, doubts []Doubt) {
	if len(d.rest) < 2 { // a purged record may be padded with a single zero
		return InputUnknown, nil
	}
	change = InputChange(d.int())
	for n := d.int(); n > 0 && d.err == nil; n-- {
		doubts = append(doubts, Doubt{Kind: DoubtKind(d.int()), Files: d.files()})
	}
	return change, doubts
}
