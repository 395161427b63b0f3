package runner

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/node/internal/batch"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// maxGroupedOutput is the largest output that is hashed in a batch, since a batch takes as long as its largest output.
const maxGroupedOutput = 64 << 20

// digester hashes outputs in batches, which is much faster with SIMD instructions.
type digester struct {
	// groups only forms the batches. Each caller gets a function that hashes its whole batch, and the first to call it does the
	// work. Hashing in the callers' goroutines lets different batches use different cores.
	groups batch.Batcher[*hashchain.Message, func()]
}

func newDigester(mayDelay func(pending int) bool) *digester {
	send := func(group []*hashchain.Message) ([]func(), error) {
		return slices.Repeat([]func(){sync.OnceFunc(func() { hashchain.Sums(group) })}, len(group)), nil
	}
	return &digester{batch.Batcher[*hashchain.Message, func()]{MaxSize: hashchain.SumLanes, MayDelay: mayDelay, Send: send}}
}

// sum returns the SHA-512 of an attempt's output.
func (d *digester) sum(x *execution) (jobs.Value, error) {
	out := x.Output
	m := &hashchain.Message{Data: io.NewSectionReader(out, 0, out.Size()), Size: out.Size()}
	if out.Bytes != nil {
		m.Data = bytes.NewBuffer(out.Bytes)
	}
	// A job that still occupies its slot does not wait for a batch.
	holdsSlot := x.verdict.Placement != rules.ToTarget || x.verdict.HasChangedInput
	if holdsSlot || m.Size <= journal.MaxSmallOutput || m.Size > maxGroupedOutput {
		hashchain.Sums([]*hashchain.Message{m})
	} else {
		hash, _ := d.groups.Do(m) // never fails
		hash()
	}
	if m.Err != nil {
		return jobs.Value{}, fmt.Errorf("read the output: %w", m.Err)
	}
	return m.Sum, nil
}
