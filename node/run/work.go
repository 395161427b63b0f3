package run

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/web/client"
)

// do brings one job to its end: its output is here, or at the node.
func (r *run) do(j *job) error {
	t := r.task(j)
	if r.Shared {
		stays, err := r.equip(&t, j)
		switch {
		case err != nil:
			return err
		case stays == "":
			return r.share(j, t)
		case r.Elsewhere:
			return fmt.Errorf("it cannot be done elsewhere: %s", stays)
		}
		r.tell(func(in Input) {
			if r.Stays != nil {
				r.Stays(in, stays)
			}
		}, j)
	}
	var failed error // our last try, if another is due
	anew, try := false, 0
	for {
		v, lease, err := r.submit(t)
		if jobs.CodeOf(err) == jobs.CodeConflict && !r.Shared { // the same line has left it to others, by --detach
			if stays, err := r.equip(&t, j); err != nil {
				return err
			} else if stays == "" {
				return r.share(j, t)
			}
		}
		if err != nil {
			return r.refused(err)
		}
		j.id = v.ID
		j.setback.Store(nil)
		switch {
		case lease != nil:
			again, err := r.try(j, lease, nil)
			if err == nil || !again || setback(err) || try >= r.Retries {
				return err
			}
			if !r.sleep(time.Second << min(2*try, 6)) {
				return context.Cause(r.ctx)
			}
			failed = err
			try++
		case v.Rank == jobs.Completed:
			j.before = try == 0 && !anew && j.setbacks == 0
			return r.has(j, &v)
		case v.Missing:
			return errMissing
		case v.Rank == jobs.Failed && (failed != nil || !anew):
			// In an earlier process, perhaps with fewer retries: the job keeps that number.
			if _, err := r.Client.Retry(r.ctx, v.ID, jobs.AckDefault); err != nil {
				return err
			}
			failed, anew = nil, true
		case v.Rank == jobs.Cancelled:
			return errCancelled
		case v.Ended():
			return fmt.Errorf("it was %s", v.State())
		default: // another worker has it, or the nodes have not settled yet who gives the lease
			j.begin()
			if _, err := r.Client.Job(r.ctx, v.ID, otherWait); err != nil {
				return err
			}
		}
	}
}

// has takes note of an output that is at the node.
func (r *run) has(j *job, v *jobs.View) error {
	if v.Task == nil {
		return errors.New("it was done before, and erased: start the run anew with another --label")
	}
	j.bytes = v.Task.Output.Size
	if v.Task.Expired {
		return errors.New("it was done before, and its output is no longer kept: start the run anew with another --label")
	}
	if j.bytes > r.Max { // others take any that the node takes
		return r.tooLarge(command.ErrTooLarge)
	}
	return nil
}

func (r *run) tooLarge(err error) error {
	return fmt.Errorf("%w: it has more than %s bytes; --max-output raises the limit", err, jobs.Commas(r.Max))
}

// refused returns why the node did not take a job. If that concerns all of them it ends the
// run.
func (r *run) refused(err error) error {
	if jobs.CodeOf(err) == jobs.CodeConflict {
		return errOtherwise
	}
	_, ofFile := errors.AsType[*fs.PathError](err)
	if code := jobs.CodeOf(err); !ofFile && !setback(err) && code != jobs.CodeTooLarge && code != jobs.CodeInvalid && r.ctx.Err() == nil {
		r.stop(err)
	}
	return err
}

// clip shortens the name of an input to that of a job.
func clip(name string) string {
	name = strings.ToValidUTF8(name, "\uFFFD") // as JSON would, which makes it longer
	if len(name) <= jobs.MaxNameBytes {
		return name
	}
	return strings.ToValidUTF8(name[len(name)-jobs.MaxNameBytes:], "")
}

func (r *run) sleep(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-r.ctx.Done():
		return false
	}
}

// try runs the program once, by runner or, if that is nil, the next that is free. again says
// that another try may help.
func (r *run) try(j *job, lease *client.Lease, runner *command.Runner) (again bool, err error) {
	ctx, lost := context.WithCancelCause(r.ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() { lease.Keep(ctx, func() { lost(errLost) }) })
	defer keeping.Wait()
	defer lost(nil)
	got, err := r.execute(ctx, j, runner)
	switch {
	case r.ctx.Err() != nil:
		return false, errors.Join(context.Cause(r.ctx), lease.HandBack(r.ctx))
	case errors.Is(context.Cause(ctx), errLost):
		if err == nil {
			j.unsent = &got
		}
		return true, errLost
	case err != nil:
		if errors.Is(err, command.ErrTooLarge) || errors.Is(err, command.ErrStart) {
			err = final{err}
		}
		untold := lease.Fail(r.ctx, err)
		if untold == nil {
			return !errors.Is(err, client.ErrFinal), err
		}
		return r.release(lease, fmt.Errorf("%w; %w", err, untold))
	}
	j.bytes, j.took = got.Output.Size(), got.Exit.Took
	if err := r.complete(lease, got); setback(err) {
		j.unsent = &got
		return true, err
	} else if err != nil {
		_ = got.Output.Close() // nobody wants it
		return r.release(lease, err)
	}
	return false, r.keep(j, got.Output)
}

// submit submits a job and leases it, if there is anything to do.
func (r *run) submit(t client.Task) (jobs.View, *client.Lease, error) {
	if t.Input == nil {
		o, err := r.submits.ask(t)
		if err = cmp.Or(err, o.Err); err != nil || o.Lease != nil || !o.Existed {
			return jobs.View{Job: jobs.Job{ID: o.ID}}, o.Lease, err
		}
	}
	return r.Client.SubmitOwn(r.ctx, t, r.Worker, r.ttl)
}

// complete sends an output.
func (r *run) complete(l *client.Lease, got command.Captured) error {
	if b := got.Output.Bytes; b != nil && len(b) <= sentTogether {
		refused, err := r.reports.ask(client.OwnReport{Lease: l, Output: b, Stderr: got.Stderr})
		return cmp.Or(err, refused)
	}
	if r.Inbox != "" {
		name := rand.Text()
		path := filepath.Join(r.Inbox, name)
		if err := got.Output.Link(path); err == nil {
			if r.reportFile(client.OwnReport{Lease: l, File: name, Stderr: got.Stderr}, got.Output) == nil {
				return nil
			}
		}
		_ = os.Remove(path) // it is sent instead
	}
	return l.Complete(r.ctx, func() (io.ReadCloser, int64, error) {
		return io.NopCloser(io.NewSectionReader(got.Output, 0, got.Output.Size())), got.Output.Size(), nil
	}, got.Stderr)
}

// reportFile reports an output that lies in the inbox. One too large for memory goes alone: it
// holds a descriptor while it waits, and others would wait while it is hashed.
func (r *run) reportFile(report client.OwnReport, out *command.Output) error {
	if out.Bytes != nil {
		refused, err := r.reports.ask(report)
		return cmp.Or(err, refused)
	}
	refused, err := r.Client.ReportOwn(r.ctx, []client.OwnReport{report})
	if err != nil {
		return err
	}
	return refused[0]
}

// release hands a job back whose end the node did not take, because of err. If it does not
// take that either, another try would only wait for the lease of this one to end.
func (r *run) release(lease *client.Lease, err error) (again bool, _ error) {
	return lease.HandBack(r.ctx) == nil, err
}

// final is an error that another try would meet again.
type final struct{ error }

func (f final) Unwrap() error        { return f.error }
func (f final) Is(target error) bool { return target == client.ErrFinal }

// errCancelled is for ever: a job that was withdrawn is not tried again.
var errCancelled = errors.New("it was cancelled: another --label starts the run anew, with this job")

var errOtherwise = errors.New("it was submitted before with another input, or to be done here only: give the line as it was, or start anew with another --label or --key")

// errChanged is final: if the program itself writes to its input, another try would do so again.
var errChanged = final{errors.New("the file has changed while the program ran: the same line does it again, as it is now")}

// execute runs the program of a job, when it is its turn if there is no runner yet.
func (r *run) execute(ctx context.Context, j *job, runner *command.Runner) (command.Captured, error) {
	if got := j.unsent; got != nil {
		if j.unsent = nil; runner != nil {
			r.runners <- runner
		}
		return *got, nil
	}
	r.ready.Add(1)
	defer r.ready.Add(-1)
	if runner == nil {
		select {
		case <-j.turn:
		case <-ctx.Done():
			return command.Captured{}, context.Cause(ctx)
		}
		select {
		case runner = <-r.runners:
			j.begin()
		case <-ctx.Done():
			return command.Captured{}, context.Cause(ctx)
		}
	}
	defer func() { r.runners <- runner }()
	if r.Timeout > 0 {
		limited, cancel := context.WithTimeoutCause(ctx, r.Timeout, fmt.Errorf("ended after its limit of %s", r.Timeout))
		defer cancel()
		ctx = limited
	}
	stdin, before := r.null, fs.FileInfo(nil)
	if !j.Line && !namesInput(r.Command) {
		var err error
		if stdin, err = os.Open(j.Name); err != nil {
			return command.Captured{}, fmt.Errorf("read the input: %w", err)
		}
		defer stdin.Close()
		if before, err = stdin.Stat(); err != nil {
			return command.Captured{}, fmt.Errorf("read the input: %w", err)
		}
	}
	if j.Line && !namesInput(r.Command) {
		var err error
		if stdin, err = pipeOf(j.Name + "\n"); err != nil {
			return command.Captured{}, fmt.Errorf("give the program its line: %w", err)
		}
		defer stdin.Close()
	}
	var named fs.FileInfo
	if !j.Line && namesInput(r.Command) {
		named, _ = os.Stat(j.Name) // the program tells if it is gone
	}
	r.busy.Add(1)
	defer r.busy.Add(-1)
	r.tell(r.Started, j)
	defer r.tell(r.Stopped, j)
	got, err := runner.Capture(ctx, command.Command{Path: r.path, Args: j.words, Env: r.env, Stdin: stdin}, r.State, r.Max, jobs.MaxStderrBytes)
	if err != nil {
		if errors.Is(err, command.ErrTooLarge) {
			err = r.tooLarge(err)
		} else if errors.Is(err, syscall.EMFILE) {
			err = fmt.Errorf("%w: lower --jobs, or raise 'ulimit -n'", err)
		}
		return got, err
	}
	r.pace.took(got.Exit.Took)
	why := got.Exit.Failure()
	if got.Exit.Stopped && ctx.Err() != nil {
		why = context.Cause(ctx).Error()
	}
	if why == "" && before != nil {
		if after, err := stdin.Stat(); err != nil || written(before, after) {
			why = "the file has changed while it was read"
		}
	}
	if why == "" && named != nil && named.Mode().IsRegular() {
		// One that was removed or replaced, as by gzip or sed -i, was whole for who had it open.
		if after, err := os.Stat(j.Name); err == nil && os.SameFile(named, after) && written(named, after) {
			_ = got.Output.Close() // nobody wants it
			return got, errChanged
		}
	}
	if why == "" {
		return got, nil
	}
	_ = got.Output.Close() // nobody wants it
	if line := command.LastLine(got.Stderr); line != "" {
		why += ": " + line
	}
	return got, &client.Failed{Reason: why, Stderr: got.Stderr}
}

// written reports whether a file was written to between two looks.
func written(before, after fs.FileInfo) bool {
	return after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime())
}

// pipeHolds is how many bytes any pipe takes without a reader.
const pipeHolds = 512

// pipeOf returns a pipe from which text is read. Closing it ends its writer.
func pipeOf(text string) (*os.File, error) {
	read, write, err := command.Pipe(false)
	if err != nil {
		return nil, err
	}
	fill := func() {
		_, _ = write.WriteString(text) // a program need not read it
		_ = write.Close()              // likewise
	}
	if len(text) <= pipeHolds {
		fill()
	} else {
		go fill()
	}
	return read, nil
}

// tell calls one of the functions that the run's caller gave.
func (r *run) tell(f func(Input), j *job) {
	if f == nil {
		return
	}
	r.telling.Lock()
	defer r.telling.Unlock()
	f(j.Input)
}
