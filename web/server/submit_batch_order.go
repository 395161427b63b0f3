package server

import (
	"bytes"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// In a streamed or ordered batch, once a line is refused, the later lines of its group must be refused too. Chunks with
// grouped lines are committed one at a time. If the store refuses a job, it also refuses the later jobs of
// that group in the same chunk.

// groupOf returns the group named in start, the beginning of a line, or "".
func (p *lineReader) groupOf(start []byte) string {
	data := upload.NewData(p.max)
	defer data.Release()
	m := newJobDecoder(data)
	_ = m.object.Parse(bytes.TrimPrefix(start, []byte(upload.ByteOrderMark))) // the caller refuses the line anyway
	return m.sub.Group.Key
}

// submitInOrder commits the program jobs of c, except those that follow a refused line of their group. It returns an
// outcome for each job that remains in c.specs.
func (b *batchRequest) submitInOrder(c *chunk) []jobs.Outcome {
	if c.isOrdered {
		b.rejectRestOfGroups(c)
	}

	outcomes, err := b.submitSpecs(c.specs)
	if err != nil {
		outcomes = refuseAll(len(c.specs), err)
	}

	if c.isOrdered {
		b.recordRefusals(c.specs, outcomes)
	}
	return outcomes
}

// rejectRestOfGroups removes the program jobs from c that follow a refused line of their group.
func (b *batchRequest) rejectRestOfGroups(c *chunk) {
	specs, kept := c.specs, c.specs[:0]
	for i := range c.lines {
		l := &c.lines[i]
		if l.err != nil {
			b.refused.Add(l.group)
			continue
		}
		if !l.isProgram {
			continue
		}
		spec := specs[0]
		specs = specs[1:]
		l.err = b.refused.Check(l.group)
		if l.err != nil {
			releaseUploads(&spec)
			continue
		}
		spec.InSequence = l.group != ""
		kept = append(kept, spec)
	}
	clear(c.specs[len(kept):])
	c.specs = kept
}

// recordRefusals adds to b.refused the group of each spec whose outcome is an error. A job that was stored, but not
// on both nodes as ack=both requires, has such an error. The later jobs of its group in the same commit are then
// stored too, and recordRefusals gives them the same error.
func (b *batchRequest) recordRefusals(specs []jobs.TaskSpec, outcomes []jobs.Outcome) {
	first := map[string]error{}
	for i := range specs {
		group, out := specs[i].Group.Key, &outcomes[i]
		switch {
		case group == "":
		case out.Err == nil:
			out.Err = first[group]
		case first[group] == nil:
			first[group] = out.Err
			b.refused.Add(group)
		}
	}
}
