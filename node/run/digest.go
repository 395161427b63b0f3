package run

import (
	"bytes"
	"fmt"
	"io"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/hashchain"
)

// maxGroupedOutput bounds the outputs that are hashed in groups, since a group waits for its largest member.
const maxGroupedOutput = 64 << 20

// newDigests returns a batcher that groups outputs, since vector instructions hash a group in a fraction
// of the time. The response is a function that hashes the whole group once, so that different groups use
// different cores.
func newDigests(mayDelay func(pending int) bool) *batcher[*hashchain.Message, func()] {
	return &batcher[*hashchain.Message, func()]{maxSize: hashchain.SumLanes, mayDelay: mayDelay, send: func(group []*hashchain.Message) ([]func(), error) {
		hashers := make([]func(), len(group))
		hash := sync.OnceFunc(func() { hashchain.Sums(group) })
		for i := range hashers {
			hashers[i] = hash
		}
		return hashers, nil
	}}
}

// digest returns the size and the SHA-512 of a job's output.
func (e *engine) digest(j *job, out *command.Output) (jobs.Content, error) {
	m := &hashchain.Message{Data: io.NewSectionReader(out, 0, out.Size()), Size: out.Size()}
	if out.Bytes != nil {
		m.Data = bytes.NewBuffer(out.Bytes)
	}
	// A job that has changed its input must be recorded without delay.
	if m.Size <= maxBatchedOutput || m.Size > maxGroupedOutput || j.hasChangedInput {
		hashchain.Sums([]*hashchain.Message{m})
	} else {
		hash, _ := e.digests.do(m) // never fails
		hash()
	}
	if m.Err != nil {
		return jobs.Content{}, fmt.Errorf("read the output: %w", m.Err)
	}
	return jobs.Content{Sum: m.Sum, Size: m.Size}, nil
}
