package jobs

import (
	"bytes"
	"cmp"
	"strings"
)

// Brief is what travels with the row of a job of a kind: what the job is to do, and the
// sizes of its contents. It is never changed, so rows share it.
type Brief struct {
	Name    string
	Tags    Tags
	Retries int
	Needs   Needs
	Action  []byte // canonical JSON; v1 is its SHA-512
	Input   int64  // bytes

	Output     int64 // bytes, of a completed job
	OutputType string

	Run    RunState
	Stderr []byte // of the latest run; left out while a worker has the job

	needs []Content // the input first; see Read
}

// NewBrief returns the brief of an order.
func NewBrief(o *Order, action []byte) *Brief {
	b := &Brief{Name: o.Name, Tags: o.Tags, Retries: o.Retries, Needs: o.Needs, Action: action}
	if o.Input != nil {
		b.Input = o.Input.Content().Size
	}
	return b
}

// With returns the brief of the same job with an output.
func (b *Brief) With(size int64, mediaType string) *Brief {
	c := *b
	c.Output, c.OutputType = size, mediaType
	return &c
}

// Read must be called once for a brief that was put together by hand. It returns an error for
// an action that is none.
func (b *Brief) Read() error {
	a, err := DecodeAction(b.Action)
	if err != nil {
		return err
	}
	b.needs = nil
	add := func(c Content) {
		for _, has := range b.needs {
			if has.Sum == c.Sum {
				return
			}
		}
		if c.Size > 0 {
			b.needs = append(b.needs, c)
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

// Sums returns the SHA-512 of the input, nil for an empty one, and those of the files that
// come along, one after the other, each once.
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

// Inputs returns the input and the files of the job, each once, but for empty ones.
func (b *Brief) Inputs() []Content { return b.needs }

// ExtraBytes returns about how much larger the row is than that of a plain chain.
func (r *Row) ExtraBytes() int {
	n := len(r.Job.Rungs)
	if b := r.Brief; b != nil {
		n += len(b.Action) + len(b.Stderr) + len(b.Name)
		for i := range b.Run.Tries {
			n += len(b.Run.Tries[i].Error)
		}
	}
	for _, c := range r.Small {
		n += len(c)
	}
	return n
}

// Contents returns the contents that the row names: those without which it is not true. An
// open job needs its input and files, a completed one its output, and others nothing.
func (r *Row) Contents() []Content {
	b, j := r.Brief, &r.Job
	switch {
	case b == nil || j.Purged || j.Missing || j.Expired && !broken(RuleExpiredNamesNone):
		return nil
	case j.Rank == Open:
		return b.needs
	case j.Rank == Completed && b.Output > 0:
		return []Content{{Sum: j.Result, Size: b.Output}}
	}
	return nil
}

// mergeBriefs returns the brief of the merge m of two rows. It is a join, as Merge is: of the
// rows that have the work of m, and are missing their input only if it is, the greater, and its output from those with the result of m.
func mergeBriefs(a, b *Row, m *Job) *Brief {
	if m.Purged || m.Kind == "" {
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
	out.Output, out.OutputType = 0, ""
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

// cmpBriefs orders the briefs of one work by their runs, and then by what its submitter has
// chosen besides it.
func cmpBriefs(a, b *Brief) int {
	run := a.Run.compare(&b.Run)
	if broken(RuleRunTravels) {
		run = 0
	}
	return cmp.Or(run, strings.Compare(a.Name, b.Name), cmp.Compare(a.Retries, b.Retries), cmp.Compare(a.Needs.Cores, b.Needs.Cores),
		cmp.Compare(a.Needs.Memory, b.Needs.Memory), cmp.Compare(a.Needs.Timeout, b.Needs.Timeout), strings.Compare(a.Needs.Arch, b.Needs.Arch), cmp.Compare(a.Input, b.Input),
		strings.Compare(a.Tags.Run, b.Tags.Run), strings.Compare(a.Tags.Label, b.Tags.Label), strings.Compare(a.Tags.Output, b.Tags.Output))
}

// equal reports whether two briefs, nil for none, are the same.
func (b *Brief) equal(o *Brief) bool {
	if b == nil || o == nil || b == o {
		return b == o
	}
	return cmpBriefs(b, o) == 0 && b.Output == o.Output && b.OutputType == o.OutputType && bytes.Equal(b.Action, o.Action)
}
