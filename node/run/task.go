package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/node/run/journal"
	"workmanager/web/client"
)

const (
	// fullDelay is how long a submission waits when the node has no room.
	fullDelay = 2 * time.Second
	// maxReuploads bounds how often one job uploads attachments dropped by the node.
	maxReuploads = 3
)

// form is a variant of a job's submission (client.Task): bare, for execution on this machine, or with the
// files that a worker needs. The node refuses a known idempotency key in another form.
type form struct {
	isAttached      bool // the input, the files of the command and of --with, and --env are included
	isOpenToWorkers bool // workers may lease the job
	isVerbatim      bool // file names in a script are unquoted, as in earlier releases
}

// forms returns the form for a new submission, followed by the forms an earlier invocation may have
// used.
func (e *engine) forms(j *job) []form {
	forms := []form{{}, {isAttached: true, isOpenToWorkers: true}} // --detach may have left the job to workers
	switch {
	case e.Elsewhere:
		forms = forms[1:]
	case e.isLocalOnly():
		forms[1].isOpenToWorkers = false
	case e.Shared:
		slices.Reverse(forms)
	}
	if !slices.Equal(j.args, j.words) {
		for _, f := range forms {
			forms = append(forms, form{isAttached: f.isAttached, isVerbatim: true}) // no worker may execute the name
		}
	}
	return forms
}

func (e *engine) isLocalOnly() bool {
	select {
	case <-e.localOnly:
		return true
	default:
		return false
	}
}

// errNotPortable is returned if a job has no form with attachments.
var errNotPortable = errors.New("the job cannot run on a worker")

// task describes a job in a form, and uploads an input that the program opens by name.
func (e *engine) task(ctx context.Context, j *job, f form) (client.Task, error) {
	t := client.Task{Kind: e.Kind, Name: ClipName(j.name), Priority: e.Priority, Retries: e.Retries, Key: j.entry.Key, Run: e.tag, Label: ClipName(e.Label)}
	if j.target != nil {
		t.OutputName = ClipName(j.target.Name)
	}
	if e.Retries == 0 {
		t.Retries = -1
	}
	words := j.args
	if f.isVerbatim {
		words = j.words
	}
	if len(words) > 0 {
		t.Args = words[1:]
	}
	if e.Frontend != nil {
		t.Args = clipArgs(t.Args)
	}
	t.Needs.Arch = jobs.NoArch
	if !f.isAttached {
		return t, nil
	}

	if obstacle := e.obstacle(j); obstacle != "" {
		if e.Elsewhere {
			return t, fmt.Errorf("cannot run on a worker: %s", obstacle)
		}
		if e.Shared {
			e.notPortableNotice.Do(func() { e.Observer.Notice(fmt.Sprintf("%s runs on this machine: %s", j.name, obstacle)) })
		}
		return t, errNotPortable
	}
	t.Env, t.Files = e.attachments.env, slices.Clone(e.attachments.files)
	if f.isOpenToWorkers {
		t.Needs = client.Needs{Cores: e.Cores, Memory: e.Memory, Timeout: e.Timeout, Arch: e.attachments.arch}
	}
	if len(words) > 0 && words[0] != e.Kind {
		t.Program = words[0]
	}
	switch {
	case !e.isInputInArgs && j.IsFile:
		t.Input = client.File(j.name)
	case !e.isInputInArgs:
		t.Input = client.Bytes([]byte(j.name + "\n"))
	case j.IsFile:
		err := e.limitIO(ctx, func() error {
			file, err := e.upload(ctx, j.name)
			if !slices.ContainsFunc(t.Files, func(other client.TaskFile) bool { return other.Path == file.Path }) {
				t.Files = append(t.Files, file)
			}
			return err
		})
		if err != nil {
			return t, fmt.Errorf("upload the input: %w", err)
		}
	}
	return t, nil
}

// clipArgs shortens arguments stored only for display.
func clipArgs(args []string) []string {
	const limit = 4 << 10
	args = slices.Clone(args)
	for i, arg := range args {
		if len(arg) > limit {
			args[i] = strings.ToValidUTF8(arg[:limit], "") + fmt.Sprintf(" [%d more bytes]", len(arg)-limit)
		}
	}
	return args
}

// obstacle returns why no worker can run a job, or "".
func (e *engine) obstacle(j *job) string {
	if e.attachments.obstacle != "" || !j.IsFile {
		return e.attachments.obstacle
	}
	s := journal.Stat(j.name)
	switch {
	case s.IsDir:
		return fmt.Sprintf("%q is a directory", j.name)
	case j.isTooLarge || e.exceedsNodeLimit(s.Size):
		return e.describeExcess(strconv.Quote(j.name), s.Size)
	}
	if err := checkPortable(j.name); err != nil && e.isInputInArgs {
		return err.Error()
	}
	return ""
}

func (e *engine) exceedsNodeLimit(size int64) bool { return e.NodeLimit > 0 && size > e.NodeLimit }

// describeExcess returns the message for a file or an output too large for the node.
func (e *engine) describeExcess(subject string, size int64) string {
	exact := func(n int64) string { return fmt.Sprintf("%s (%s bytes)", humanize.IBytes(uint64(n)), jobs.Commas(n)) }
	limit := "the node accepts"
	if e.NodeLimit > 0 {
		limit = "the node's limit of " + exact(e.NodeLimit)
	}
	return fmt.Sprintf("%s has %s, more than %s; 'workmanager node --max-input-bytes' raises the limit", subject, exact(size), limit)
}

// send submits a task. While the node is full, send waits as long as other jobs of the run can free
// space.
func (e *engine) send(ctx context.Context, j *job, t client.Task, f form) (status Status, err error) {
	withLease := !f.isOpenToWorkers && !e.Elsewhere
	if !f.isAttached {
		return e.queue.Submit(ctx, t, withLease)
	}
	if !withLease && e.loadSmallInput(j, &t) {
		// A refused job is sent again alone, where the node's limits differ and the loop below applies.
		status, err = e.queue.Offer(ctx, t)
		if err == nil || jobs.CodeOf(err) == jobs.CodeConflict || errors.Is(err, client.ErrUnreachable) || ctx.Err() != nil {
			return status, err
		}
	}
	err = e.limitIO(ctx, func() error {
		for reuploads := 0; ; {
			status, err = e.queue.Submit(ctx, t, withLease)
			switch code := jobs.CodeOf(err); {
			case code == jobs.CodeNotUploaded && reuploads < maxReuploads: // the node restarted, or an hour has passed
				reuploads++
				err = e.reupload(ctx, t.Files)
			case (code == jobs.CodeLimited || code == jobs.CodeDiskFull) && e.inFlight.size() > maxConcurrentIO:
				err = ctxtime.Sleep(ctx, fullDelay)
			default:
				return err
			}
			if err != nil {
				return err
			}
		}
	})
	return status, err
}

// loadSmallInput reports whether a task's input fits in a batch, and if so reads it into memory.
func (e *engine) loadSmallInput(j *job, t *client.Task) (isSmall bool) {
	if t.Input == nil || !j.IsFile {
		return len(j.name) < maxOfferedInput
	}
	_ = e.limitIO(context.Background(), func() error { // the single submission reports an error
		if info, err := os.Stat(j.name); err != nil || !info.Mode().IsRegular() || info.Size() > maxOfferedInput {
			return err
		}
		data, err := os.ReadFile(j.name)
		if isSmall = err == nil && len(data) <= maxOfferedInput; isSmall {
			t.Input = client.Bytes(data)
		}
		return err
	})
	return isSmall
}

func (e *engine) reupload(ctx context.Context, files []client.TaskFile) error {
	for _, f := range files {
		now, err := e.upload(ctx, filepath.FromSlash(f.Path))
		if err != nil {
			return fmt.Errorf("upload %s: %w", f.Path, err)
		}
		if now.Sum != f.Sum {
			return fmt.Errorf("%s has changed since the run began", f.Path)
		}
	}
	return nil
}
