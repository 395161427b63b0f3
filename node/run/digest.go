package run

import (
	"bytes"
	"fmt"
	"io"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/hashchain"
	"workmanager/node/run/output"
)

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
func (e *engine) digest(j *job, out *command.Output) (c jobs.Content, err error) {
	// A job that has changed its input must be recorded without delay.
	if len(out.Bytes) <= maxBatchedOutput || j.hasChangedInput {
		if c, err = output.Digest(io.NewSectionReader(out, 0, out.Size())); err != nil {
			err = fmt.Errorf("read the output: %w", err)
		}
		return c, err
	}
	m := &hashchain.Message{Data: bytes.NewBuffer(out.Bytes), Size: out.Size()}
	hash, _ := e.digests.do(m) // never fails
	hash()
	return jobs.Content{Sum: m.Sum, Size: m.Size}, m.Err
}
