package jobs

import (
	"bytes"
	"cmp"
	"maps"
	"strings"
	"time"
)

// Brief is the part of a program job that is replicated with the Job in a Row: the action, the sizes of the blobs
// and the attempts. A Brief is immutable.
type Brief struct {
	Name    string
	Tags    Tags
	Retries int
	Needs   Needs
	Action  []byte // canonical JSON, whose SHA-512 is Job.V1
	Input   int64  // size of the input, in bytes

	RunAt      time.Time // see TaskSpec
	MaxBackoff time.Duration
	Group      Group
	Headers    map[string]string

	OmitsTimeout bool // see Task.OmitsTimeout

	Output     int64 // size of a completed job's output, in bytes
	OutputType string

	Run    RunState
	Stderr []byte // stderr of the latest attempt; omitted while the job is leased

	inputs []Content // input first, then files; set by Read
}

func NewBrief(spec *TaskSpec, action []byte) *Brief {
	b := &Brief{Name: spec.Name, Tags: spec.Tags, Retries: spec.Retries, Needs: spec.Needs, Action: action, RunAt: spec.StartAfter(time.Time{}), MaxBackoff: spec.MaxBackoff, Group: spec.Group}
	b.Headers, b.OmitsTimeout = spec.Headers, spec.OmitsTimeout
	if spec.Input != nil {
		b.Input = spec.Input.Content().Size
	}
	return b
}

// With returns a copy of b with the given output size and type.
func (b *Brief) With(size int64, mediaType string) *Brief {
	c := *b
	c.Output, c.OutputType = size, mediaType
	return &c
}

// Read decodes the action and prepares Inputs, or returns an error for a malformed action. Call Read
// once after building a Brief from fields.
func (b *Brief) Read() error {
	a, err := DecodeAction(b.Action)
	if err != nil {
		return err
	}

	b.inputs = nil
	add := func(c Content) {
		for _, has := range b.inputs {
			if has.Sum == c.Sum {
				return
			}
		}
		if c.Size > 0 {
			b.inputs = append(b.inputs, c)
		}
	}

	if a.Input != "" {
		sum, err := ParseValue(a.Input)
		if err != nil {
			return err
		}
		add(Content{Sum: sum, Size: b.Input})
	}

	for _, f := range a.Files {
		c, err := f.Content()
		if err != nil {
			return err
		}
		add(c)
	}

	return nil
}

// Sums returns the SHA-512 of the input (nil if the input is empty), and the concatenated,
// distinct hashes of the non-empty attached files.
func (b *Brief) Sums() (input, files []byte, err error) {
	a, err := DecodeAction(b.Action)
	if err != nil {
		return nil, nil, err
	}

	if a.Input != "" {
		sum, err := ParseValue(a.Input)
		if err != nil {
			return nil, nil, err
		}
		input = sum[:]
	}

	seen := map[Value]bool{}
	for _, f := range a.Files {
		c, err := f.Content()
		if err != nil {
			return nil, nil, err
		}
		if c.Size > 0 && !seen[c.Sum] {
			seen[c.Sum] = true
			files = append(files, c.Sum[:]...)
		}
	}

	return input, files, nil
}

// Inputs returns the distinct, non-empty blobs of the job's input and attached files.
func (b *Brief) Inputs() []Content { return b.inputs }

// ExtraBytes estimates how much larger the row is than a minimal hash job's row.
func (r *Row) ExtraBytes() int {
	n := len(r.Job.Rungs) // the kept checkpoints of a hash job
	if b := r.Brief; b != nil {
		n += len(b.Action) + len(b.Stderr) + len(b.Name) + headersSize(b.Headers)
		for i := range b.Run.Tries {
			n += len(b.Run.Tries[i].Error) + len(b.Run.Tries[i].Host)
		}
	}
	for _, c := range r.Small { // blobs sent inside the row
		n += len(c)
	}
	return n
}

// Contents returns the blobs that a node must have before applying the row: the input and files of an
// open job, or the output of a completed job.
func (r *Row) Contents() []Content {
	b, j := r.Brief, &r.Job
	switch {
	case b == nil || j.Purged || j.Missing || j.Expired:
		return nil
	case j.Rank == Open:
		return b.inputs
	case j.Rank == Completed && b.Output > 0:
		return []Content{{Sum: j.Result, Size: b.Output}}
	}
	return nil
}

// mergeBriefs returns the brief for m, the merge of a and b, and like Merge is commutative,
// associative and idempotent. Only a row with the same action (V1) and lost-input flag (Missing) as m is
// considered. If both are, the greater brief by cmpBriefs wins. The output's size and type come from the
// rows that have the same result as m. The headers are merged separately. So is the start, for which
// RunState.mergeStarts states weaker laws.
func mergeBriefs(a, b *Row, m *Job) *Brief {
	if m.Purged || m.Kind == "" { // deleted by a user, or a hash job
		return nil
	}

	of := func(r *Row) *Brief {
		if r.Job.V1 != m.V1 || r.Job.Missing != m.Missing {
			return nil
		}
		return r.Brief
	}

	x, y := of(a), of(b)
	best := x
	if x == nil || y != nil && cmpBriefs(x, y) < 0 {
		best = y
	}
	if best == nil {
		return nil
	}

	out := *best
	if x != nil && y != nil {
		out.Run.mergeStarts(&x.Run, &y.Run)
	}

	out.Output, out.OutputType = 0, ""
	if !m.needsHeaders() {
		out.Headers = nil
	} else if x != nil && y != nil {
		out.Headers = mergeHeaders(x.Headers, y.Headers)
	}

	for _, r := range []struct {
		brief *Brief
		job   *Job
	}{{x, &a.Job}, {y, &b.Job}} {
		if r.brief != nil && m.Rank == Completed && r.job.Rank == Completed && r.job.Result == m.Result {
			out.Output, out.OutputType = max(out.Output, r.brief.Output), max(out.OutputType, r.brief.OutputType)
		}
	}

	if out.equal(best) {
		return best
	}
	return &out
}

// cmpBriefs orders two briefs of the same action by attempt state, then by submission options.
func cmpBriefs(a, b *Brief) int {
	run := a.Run.compare(&b.Run)
	return cmp.Or(run, strings.Compare(a.Name, b.Name), cmp.Compare(a.Retries, b.Retries), cmp.Compare(a.Needs.Cores, b.Needs.Cores),
		cmp.Compare(a.Needs.Memory, b.Needs.Memory), cmp.Compare(a.Needs.Timeout, b.Needs.Timeout), strings.Compare(a.Needs.Arch, b.Needs.Arch), cmp.Compare(a.Input, b.Input),
		strings.Compare(a.Tags.Run, b.Tags.Run), strings.Compare(a.Tags.Label, b.Tags.Label), strings.Compare(a.Tags.Output, b.Tags.Output),
		-a.RunAt.Compare(b.RunAt), cmp.Compare(a.MaxBackoff, b.MaxBackoff), a.Group.compare(b.Group),
		CompareBool(a.OmitsTimeout, b.OmitsTimeout))
}

// equal reports whether two briefs are equal. Either may be nil.
func (b *Brief) equal(o *Brief) bool {
	if b == nil || o == nil || b == o {
		return b == o
	}
	hasSameOutput := b.Output == o.Output && b.OutputType == o.OutputType
	hasSameState := cmpBriefs(b, o) == 0 && b.Run.hasSameStarts(&o.Run)
	return hasSameState && hasSameOutput && bytes.Equal(b.Action, o.Action) && maps.Equal(b.Headers, o.Headers)
}
