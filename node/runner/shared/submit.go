package shared

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/web/client"
)

const (
	// nodeFullDelay is how long a submission waits before retrying when the node is full.
	nodeFullDelay = 2 * time.Second
	// maxReuploads bounds how often one job uploads attachments dropped by the node.
	maxReuploads = 3
)

// submitter sends the jobs of a run to the node.
type submitter struct {
	cfg         *Config
	node        *Node
	queue       Queue
	transfers   limiter
	attachments attachments

	localOnly         chan struct{} // closed once workers must not get the jobs
	localOnlyOnce     sync.Once
	notPortableNotice sync.Once
}

// form is a variant of a job's submission: bare, for execution on this machine, or with the files that a
// worker needs. The node refuses a known idempotency key in another form.
type form struct {
	isAttached      bool // the input, the files of the command and of --with, and --env are included
	isOpenToWorkers bool // workers may lease the job
	isVerbatim      bool // a script has the input unquoted, as file names were in 0.2.0, and lines up to 0.17.0
	dropsEmptyCells bool // the command is Spec.ReleasedArgs
}

// forms returns the form for a new submission, followed by the forms that an earlier invocation may have used.
func (s *submitter) forms(j *Job) []form {
	bare, open := form{}, form{isAttached: true, isOpenToWorkers: true}
	forms := []form{bare, open} // --detach may have left the job to workers
	switch {
	case s.cfg.Mode == Elsewhere || s.cfg.Mode == Detached:
		forms = []form{open}
	case s.isLocalOnly():
		forms = []form{bare, {isAttached: true}}
	case s.cfg.Mode == Anywhere:
		forms = []form{open, bare}
	}
	current := slices.Clone(forms)
	if j.ReleasedArgs != nil {
		for _, f := range current {
			f.dropsEmptyCells = true
			forms = append(forms, f)
		}
	}
	if !slices.Equal(j.Args, j.Words) {
		for _, f := range current {
			// This form is never open to workers, which could execute an unquoted file name as code.
			forms = append(forms, form{isAttached: f.isAttached, isVerbatim: true})
		}
	}
	return forms
}

func (s *submitter) isLocalOnly() bool {
	select {
	case <-s.localOnly:
		return true
	default:
		return false
	}
}

// usesSlots reports whether this process executes jobs.
func (c *Config) usesSlots() bool { return c.Mode == Here || c.Mode == Anywhere }

// submit sends a job in the first form that the node accepts, or returns errConflict.
func (s *submitter) submit(ctx context.Context, j *Job) (Status, error) {
	for _, f := range s.forms(j) {
		status, err := s.submitAs(ctx, j, f)
		code := jobs.CodeOf(err)
		if err == errNotPortable || code == jobs.CodeConflict {
			continue
		}
		if code == jobs.CodeTooLarge && f.isAttached && j.IsFile && !j.isTooLarge { // the node did not report its size limit in advance
			j.isTooLarge = true
			return s.submit(ctx, j)
		}
		if err != nil {
			return Status{}, err
		}
		j.form = f
		return status, nil
	}
	return Status{}, errConflict
}

func (s *submitter) submitAs(ctx context.Context, j *Job, f form) (Status, error) {
	t := s.bareTask(j, f)
	if f.isAttached {
		if err := s.attach(ctx, j, f, &t); err != nil {
			return Status{}, err
		}
	}
	status, err := s.send(ctx, j, t, f)
	if err != nil && jobs.CodeOf(err) != jobs.CodeConflict {
		return status, s.cfg.abortUnlessJobSpecific(ctx, err)
	}
	return status, err
}

func (j *Job) command(f form) []string {
	switch {
	case f.isVerbatim:
		return j.Words
	case f.dropsEmptyCells:
		return j.ReleasedArgs
	}
	return j.Args
}

// bareTask describes a job that no worker can run.
func (s *submitter) bareTask(j *Job, f form) client.Task {
	cfg := s.cfg
	t := client.Task{
		Kind: cfg.Kind, Name: display.ClipName(j.Name), Key: j.Key, Run: cfg.Tag, Label: display.ClipName(cfg.Label), OutputName: display.ClipName(j.OutputName),
		Priority: cfg.Priority, Retries: cfg.Retries, Needs: client.Needs{Arch: jobs.NoArch},
	}
	if cfg.Retries == 0 {
		t.Retries = -1
	}
	if words := j.command(f); len(words) > 0 {
		t.Args = words[1:]
	}
	return t
}

// errNotPortable is returned by attach if no worker can run the job, so that submit tries the next form.
var errNotPortable = errors.New("the job cannot run on a worker")

// attach adds what a worker needs to a task, and uploads an input that the program opens by name.
func (s *submitter) attach(ctx context.Context, j *Job, f form, t *client.Task) error {
	cfg := s.cfg
	if localOnlyReason := s.localOnlyReason(j); localOnlyReason != "" {
		if !cfg.usesSlots() {
			return fmt.Errorf("cannot run on a worker: %s", localOnlyReason)
		}
		if cfg.Mode == Anywhere {
			s.notPortableNotice.Do(func() { s.node.notice(fmt.Sprintf("%s runs on this machine: %s", j.Name, localOnlyReason)) })
		}
		return errNotPortable
	}
	t.Env, t.Files = s.attachments.env, slices.Clone(s.attachments.files)
	if f.isOpenToWorkers {
		t.Needs = client.Needs{Cores: cfg.Cores, Memory: cfg.Memory, Timeout: cfg.Timeout, Arch: s.attachments.arch}
	}
	if words := j.command(f); len(words) > 0 && words[0] != cfg.Kind {
		t.Program = words[0]
	}
	switch {
	case !cfg.IsInputInArgs && j.IsFile:
		t.Input = client.File(j.Name)
	case !cfg.IsInputInArgs:
		t.Input = client.Bytes([]byte(j.Name + "\n"))
	case j.IsFile:
		return s.attachInput(ctx, j, t)
	}
	return nil
}

func (s *submitter) attachInput(ctx context.Context, j *Job, t *client.Task) error {
	var file client.TaskFile
	err := s.transfers.do(ctx, func() (err error) {
		file, err = s.upload(ctx, j.Name)
		return err
	})
	if err != nil {
		return fmt.Errorf("upload the input: %w", err)
	}
	if !slices.ContainsFunc(t.Files, func(other client.TaskFile) bool { return other.Path == file.Path }) {
		t.Files = append(t.Files, file)
	}
	return nil
}

// localOnlyReason returns why no worker can run a job, or "".
func (s *submitter) localOnlyReason(j *Job) string {
	if s.attachments.localOnlyReason != "" || !j.IsFile {
		return s.attachments.localOnlyReason
	}
	info, err := os.Stat(j.Name)
	switch {
	case err != nil: // the upload reports it
	case info.IsDir():
		return fmt.Sprintf("%q is a directory", j.Name)
	case j.isTooLarge || s.cfg.exceedsLimit(info.Size()):
		return s.cfg.describeTooLarge(strconv.Quote(j.Name), info.Size())
	}
	if err := runner.CheckPortable(j.Name); err != nil && s.cfg.IsInputInArgs {
		return err.Error()
	}
	return ""
}

func (c *Config) exceedsLimit(size int64) bool { return c.SizeLimit > 0 && size > c.SizeLimit }

// describeTooLarge returns the message for a file or an output too large for the node.
func (c *Config) describeTooLarge(subject string, size int64) string {
	exact := func(n int64) string { return fmt.Sprintf("%s (%s bytes)", humanize.IBytes(uint64(n)), jobs.Commas(n)) }
	limit := "the node accepts"
	if c.SizeLimit > 0 {
		limit = "the node's limit of " + exact(c.SizeLimit)
	}
	return fmt.Sprintf("%s has %s, more than %s; 'workmanager node --max-input-bytes' raises the limit", subject, exact(size), limit)
}

// send submits a task, in a batch if it is small.
func (s *submitter) send(ctx context.Context, j *Job, t client.Task, f form) (status Status, err error) {
	withLease := !f.isOpenToWorkers && s.cfg.usesSlots()
	if !f.isAttached {
		return s.queue.Submit(ctx, t, withLease)
	}
	if !withLease && s.loadSmallInput(j, &t) {
		// A refused job is sent again on its own, since the node's limits for single requests differ.
		status, err = s.queue.Offer(ctx, t)
		if err == nil || jobs.CodeOf(err) == jobs.CodeConflict || errors.Is(err, client.ErrUnreachable) || ctx.Err() != nil {
			return status, err
		}
	}
	err = s.transfers.do(ctx, func() error {
		status, err = s.sendUnbatched(ctx, t, withLease)
		return err
	})
	return status, err
}

// sendUnbatched submits a task with attachments. While the node is full, it waits as long as other jobs of the
// run can free space.
func (s *submitter) sendUnbatched(ctx context.Context, t client.Task, withLease bool) (Status, error) {
	for reuploads := 0; ; {
		status, err := s.queue.Submit(ctx, t, withLease)
		code := jobs.CodeOf(err)
		isFull := code == jobs.CodeLimited || code == jobs.CodeDiskFull
		switch {
		case code == jobs.CodeNotUploaded && reuploads < maxReuploads:
			// The node drops unused uploads when it restarts, or after an hour.
			reuploads++
			err = s.reupload(ctx, t.Files)
		case isFull && s.cfg.Load.Size() > maxConcurrentIO:
			err = ctxtime.Sleep(ctx, nodeFullDelay)
		default:
			return status, err
		}
		if err != nil {
			return status, err
		}
	}
}

// loadSmallInput reports whether a task's input fits in a batch, and if so reads it into memory.
func (s *submitter) loadSmallInput(j *Job, t *client.Task) (isSmall bool) {
	if t.Input == nil || !j.IsFile {
		return len(j.Name) < maxOfferedInput
	}
	_ = s.transfers.do(context.Background(), func() error { // after an error, the unbatched submission reports it
		info, err := os.Stat(j.Name)
		if err != nil || !info.Mode().IsRegular() || info.Size() > maxOfferedInput {
			return err
		}
		data, err := os.ReadFile(j.Name)
		isSmall = err == nil && len(data) <= maxOfferedInput
		if isSmall {
			t.Input = client.Bytes(data)
		}
		return err
	})
	return isSmall
}
