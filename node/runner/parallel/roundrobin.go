package parallel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"

	"workmanager/node/runner/input"
	"workmanager/node/runner/output"
)

// validateRoundRobin refuses the options that may need a job's input a second time.
func (o *Options) validateRoundRobin() error {
	if !o.roundRobin || !o.pipe || o.pipePart {
		return nil
	}
	isRemote := func(login string) bool { return login != localName }
	switch {
	case o.attempts > 1:
		return errors.New("--retries is not supported with --round-robin, which does not keep a job's input; omit one of them")
	case o.resume != noResume:
		return errors.New("--resume, --resume-failed and --retry-failed are not supported with --round-robin, which does not record a job's blocks; use --pipe alone")
	case len(o.loginFiles) > 0 || slices.ContainsFunc(o.logins, isRemote):
		return errors.New("-S and --slf are not supported with --round-robin, since a lost host would lose its blocks; use --pipe alone")
	}
	return nil
}

// hasStreamValues reports whether the only source is a plain list after :::, with which --pipe --round-robin
// gives each job one value.
func (o *Options) hasStreamValues() bool {
	if !o.roundRobin || !o.pipe || o.pipePart || len(o.sources) != 1 || o.sources[0].path != "" {
		return false
	}
	groupsValues := o.maxArgs == 0 || o.maxArgs > 1 || o.maxLines > 1 || o.fillsLine
	dropsValues := o.header != "" || o.skipLines > 0 || o.eof != nil || o.skipEmpty
	editsValues := o.colsep != nil || o.csv || o.trim != ""
	return !groupsValues && !dropsValues && !editsValues
}

// streamFields returns the values of job n of --round-robin.
func (o *Options) streamFields(n int) []string {
	switch {
	case o.streamValues == nil:
		return []string{""}
	case n > len(o.streamValues):
		return nil
	}
	return []string{o.streamValues[n-1]}
}

// roundRobinJobs yields the jobs of --pipe --round-robin: one for each slot. A job starts when it gets its first block.
// A job that gets no block still starts, at the end of the input, since a script may rely on the files that it creates.
func (src pipeSource) roundRobinJobs(ctx context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		// The distributor never waits for yield, which may itself wait for a job that needs more blocks.
		d := &distributor{slots: src.slots, isStrictRotation: src.opts.keepOrder, dir: src.opts.tempDir, added: make(chan *jobStream, src.slots)}
		d.changed.L = &d.mu
		ctx, cancel := context.WithCancel(ctx)
		var reader sync.WaitGroup
		defer reader.Wait()
		defer cancel()
		context.AfterFunc(ctx, d.close)

		var err error
		reader.Go(func() {
			defer close(d.added)
			defer d.close()
			err = src.splitStream(ctx, d.add)
			for err == nil && !src.opts.DryRun && len(d.streams) < d.slots {
				d.update(func() { d.addStream(nil) })
			}
		})
		n := 0
		for s := range d.added {
			n++
			if !yield(input.Record{Fields: src.opts.streamFields(n), Text: fmt.Sprintf("stream %d", n), Stdin: s}, nil) {
				return
			}
		}
		if err != nil {
			yield(input.Record{}, err)
		}
	}
}

// maxQueuedBytes is the backlog at which a job gets no further block.
const maxQueuedBytes = 64 << 10

// distributor passes the blocks of a stream to long-lived jobs in rotation.
type distributor struct {
	slots int
	// isStrictRotation makes add wait for a busy job instead of skipping it, so that the distribution is repeatable.
	isStrictRotation bool
	dir              string          // directory for jobStream.overflow
	added            chan *jobStream // receives each new stream; buffered for all jobs, so a send never blocks

	mu       sync.Mutex // guards the rest, and the fields of the streams
	changed  sync.Cond
	streams  []*jobStream
	next     int // the index of the stream whose turn it is
	isClosed bool
}

// add passes a copy of a block to one job. It returns errStop if no job can take blocks any more.
func (d *distributor) add(header, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	data = bytes.Clone(data)

	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.changed.Broadcast()

	if len(d.streams) < d.slots {
		d.addStream(slices.Concat(header, data))
		return nil
	}

	for !d.isClosed && d.has(streamWaiting, streamRunning) {
		for i := range d.streams {
			index := (d.next + i) % len(d.streams)
			s := d.streams[index]
			if s.state == streamEnded {
				continue
			}

			if ok, err := s.offer(data); ok {
				d.next = index + 1
				return err
			}
			if d.isStrictRotation {
				break
			}
		}

		d.changed.Wait()
	}

	return errStop
}

// addStream adds a job whose input begins with data. d.mu is held.
func (d *distributor) addStream(data []byte) {
	s := &jobStream{d: d, overflow: output.Spool{Dir: d.dir}}
	s.push(data)
	d.streams = append(d.streams, s)
	d.added <- s
}

// has reports whether any stream is in one of the states. d.mu is held.
func (d *distributor) has(states ...streamState) bool {
	return slices.ContainsFunc(d.streams, func(s *jobStream) bool { return slices.Contains(states, s.state) })
}

// close ends each job's input after the blocks that the job already has.
func (d *distributor) close() { d.update(func() { d.isClosed = true }) }

func (d *distributor) update(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	d.changed.Broadcast()
}

type streamState int

const (
	streamWaiting streamState = iota // the job has not started
	streamRunning
	streamEnded
)

// jobStream is the stdin of one job of --round-robin. Unlike the stdin of other --pipe jobs, it is not kept, so
// WriteTo can be called only once.
type jobStream struct {
	d      *distributor
	state  streamState
	queue  [][]byte
	queued int   // bytes in queue, or being written
	size   int64 // total size of all blocks so far
	// overflow holds the blocks that arrive when queue is full and the job still waits for a slot. It is used only with
	// isStrictRotation. Waiting for such a job would deadlock, because the running jobs keep their slots until the
	// input ends.
	overflow output.Spool
}

// offer appends a block, unless the job is busy. d.mu is held.
func (s *jobStream) offer(data []byte) (ok bool, _ error) {
	if s.queued < maxQueuedBytes {
		s.push(data)
		return true, nil
	}
	mayNeverStart := s.state == streamWaiting && s.d.has(streamRunning)
	if !s.d.isStrictRotation || !mayNeverStart {
		return false, nil
	}
	s.size += int64(len(data))
	if _, err := s.overflow.Write(data); err != nil {
		return true, fmt.Errorf("keep a block for a job that has not started: %w", err)
	}
	return true, nil
}

func (s *jobStream) push(data []byte) {
	s.queue = append(s.queue, data)
	s.queued += len(data)
	s.size += int64(len(data))
}

func (s *jobStream) Size() int64 {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	return s.size
}

// WriteTo writes the job's blocks as they arrive, until the input or the job has ended.
func (s *jobStream) WriteTo(w io.Writer) (total int64, _ error) {
	defer s.Interrupt()

	s.d.update(func() {
		if s.state == streamWaiting {
			s.state = streamRunning
		}
	})

	overflow := s.overflow.Reader()
	for blocks := s.take(); blocks != nil; blocks = s.take() {
		data := blocks[0]
		if len(blocks) > 1 {
			data = bytes.Join(blocks, nil)
		}

		n, err := io.Copy(w, io.MultiReader(bytes.NewReader(data), overflow))
		total += n
		if err != nil {
			return total, err
		}

		overflow = bytes.NewReader(nil)
		s.d.update(func() { s.queued -= len(data) })
	}

	return total, nil
}

// take waits for blocks and removes them from the queue. It returns nil at the end.
func (s *jobStream) take() (blocks [][]byte) {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	for s.queue == nil && s.state != streamEnded && !s.d.isClosed {
		s.d.changed.Wait()
	}
	blocks, s.queue = s.queue, nil
	return blocks
}

// Interrupt ends the stream of a job that has exited. Later blocks go to the other jobs.
func (s *jobStream) Interrupt() {
	s.d.update(func() {
		s.state = streamEnded
		s.queue = nil
	})
}

func (s *jobStream) release() {
	s.Interrupt()
	_ = s.overflow.Close() // the file is already unlinked
}
