package tasks

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"time"

	"workmanager/jobs"
)

// Input opens the input of a job. See web.Tasks.
func (t *Tasks) Input(ctx context.Context, id jobs.ID) (jobs.File, error) {
	return t.open(ctx, id, t.cfg.Store.Input, func(v *jobs.View) (jobs.File, bool) {
		return jobs.File{Content: v.Task.Input, Name: v.Task.Name}, v.Rank <= jobs.Failed
	})
}

// Output opens its output. See web.Tasks.
func (t *Tasks) Output(ctx context.Context, id jobs.ID) (jobs.File, error) {
	return t.open(ctx, id, t.cfg.Store.Output, func(v *jobs.View) (jobs.File, bool) {
		return jobs.File{Content: v.Task.Output, Name: v.Task.Name, Type: v.Task.OutputType}, v.Rank == jobs.Completed && !v.Expired
	})
}

// Messages opens the end of what its program has said. See web.Tasks.
func (t *Tasks) Messages(ctx context.Context, id jobs.ID) (jobs.File, error) {
	v, err := t.cfg.Commit.Job(ctx, id)
	if err != nil {
		return jobs.File{}, err
	}
	f, err := t.cfg.Store.Stderr(ctx, v.Job)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted && v.Arriving != "" {
		err = jobs.Errorf(jobs.CodeUnavailable, "job %s is still on its way from node %s: try again, or ask that", id, v.Arriving).Retry(time.Second)
	}
	return f, err
}

// open opens a content of a job: here, or else at the peer, if there finds one in its view.
func (t *Tasks) open(ctx context.Context, id jobs.ID, here func(context.Context, jobs.Job) (jobs.File, error), there func(*jobs.View) (jobs.File, bool)) (jobs.File, error) {
	v, err := t.cfg.Commit.Job(ctx, id) // which answers that there is no such job, and other clients' likewise
	if err != nil {
		return jobs.File{}, err
	}
	f, none := here(ctx, v.Job)
	if jobs.CodeOf(none) != jobs.CodeNotCompleted || !t.pair.Paired() || v.Purged || v.Expired {
		return f, none
	}
	theirs, found, err := t.pair.Find(ctx, id)
	if err == nil {
		if found = found && theirs.Task != nil && jobs.Sees(ctx, theirs.Job); found {
			f, found = there(&theirs)
		}
		err = fs.ErrNotExist
		if found {
			body := &peerFile{size: f.Size, open: func() (io.ReadCloser, error) { return t.pair.Content(ctx, id, f.Content) }}
			if body.from, err = body.open(); err == nil {
				f.Body = body
				return f, nil
			}
		}
	}
	isCacheEntry := false // the input of a failed job, which only the peer may have
	if v.Rank == jobs.Failed && !v.Missing && v.Task != nil {
		_, isCacheEntry = there(&v)
	}
	switch gone := errors.Is(err, fs.ErrNotExist); {
	case gone && v.Arriving != "":
		return jobs.File{}, jobs.Errorf(jobs.CodeNotCompleted, "job %s has no such file: it has its input until it has completed, and then its output", id)
	case gone || v.Arriving == "" && !t.cfg.Store.Parked(id) && !isCacheEntry:
		return jobs.File{}, none
	}
	return jobs.File{}, jobs.Errorf(jobs.CodeUnavailable, "the file of job %s is not on this node and may be on the other one: %s", id, t.pair.Unasked()).Retry(time.Second)
}

// peerFile is a content that is read from the peer, without room on this disk.
type peerFile struct {
	open       func() (io.ReadCloser, error)
	from       io.ReadCloser
	size       int64
	read, next int64 // the positions of from, and of the reader
}

func (p *peerFile) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += p.next
	case io.SeekEnd:
		offset += p.size
	}
	p.next = max(offset, 0)
	return p.next, nil
}

func (p *peerFile) Read(b []byte) (int, error) {
	if p.next < p.read {
		anew, err := p.open()
		if err != nil {
			return 0, err
		}
		_ = p.from.Close() // it was only read
		p.from, p.read = anew, 0
	}
	skipped, err := io.CopyN(io.Discard, p.from, p.next-p.read)
	if p.read += skipped; err != nil {
		return 0, err
	}
	n, err := p.from.Read(b)
	p.read += int64(n)
	p.next = p.read
	return n, err
}

func (p *peerFile) Close() error { return p.from.Close() }
