package shared

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/output"
	"workmanager/web/client"
)

// attachments has what a worker needs for every job of a run.
type attachments struct {
	files []client.TaskFile
	env   map[string]string
	arch  string // the architecture of an uploaded program; "" means any
	// localOnlyReason is the reason why no worker can run the jobs, or "".
	localOnlyReason string
}

// Needs lists what every job of a run needs in addition to its input.
type Needs struct {
	// Program is the command's first word if that is a path. Words are those of its other words that have no placeholder.
	Program string
	Words   []string
	With    []string // the files of --with
	Env     map[string]string
}

// Attach uploads the files of --with and those that the command names. If no worker can run the jobs,
// nothing is uploaded and isPortable is false.
func (r *Run) Attach(ctx context.Context, needs Needs) (files []runner.File, isPortable bool, err error) {
	s := r.submitter
	a := &s.attachments
	a.env = needs.Env

	named, err := s.findFiles(needs)
	switch {
	case err != nil:
		return nil, false, err
	case a.localOnlyReason != "" && !r.cfg.usesSlots():
		return nil, false, fmt.Errorf("no job can run on a worker: %s", a.localOnlyReason)
	case a.localOnlyReason != "":
		return nil, false, nil
	}

	for _, name := range slices.Concat(needs.With, named) {
		f, err := s.upload(ctx, name)
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathErr.Err
		}
		if err != nil && slices.Contains(needs.With, name) {
			return nil, false, fmt.Errorf("--with %s: %w", name, err)
		}
		if err != nil {
			return nil, false, fmt.Errorf("upload %s: %w", name, err)
		}
		files = append(files, runner.File(f))
	}

	files = runner.Distinct(files)
	r.SetFiles(files)
	return files, true, nil
}

// SetFiles sets the files that are attached to every job. The caller may pass files that it has hashed but not uploaded.
// Those serve only to repeat the submission of a job that an earlier invocation submitted with them.
func (r *Run) SetFiles(files []runner.File) {
	a := &r.submitter.attachments
	for _, f := range files {
		a.files = append(a.files, client.TaskFile(f))
	}
}

// findFiles returns the files that the command names. If workers cannot run the jobs, it sets localOnlyReason.
func (s *submitter) findFiles(needs Needs) (names []string, _ error) {
	a := &s.attachments
	words := needs.Words
	if needs.Program != "" {
		info, err := os.Stat(needs.Program)
		if err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
			return nil, fmt.Errorf("cannot upload the program %s: not an executable file", needs.Program)
		}
		words = slices.Concat([]string{needs.Program}, words)
	}

	for _, word := range words {
		info, err := os.Stat(word)
		switch {
		case err != nil:
		case info.IsDir() && slices.ContainsFunc(needs.With, func(name string) bool { return output.IsInside(word, name) }):
			// The directory exists on the worker, with the files of --with.
		case info.IsDir():
			a.localOnlyReason = fmt.Sprintf("%q is a directory; send it, or the files in it that jobs need, with --with", word)
		case !info.Mode().IsRegular():
			// A device is present on every machine.
		case runner.CheckPortable(word) != nil:
			a.localOnlyReason = runner.CheckPortable(word).Error()
		default:
			names = append(names, word)
		}
	}

	for _, name := range slices.Concat(needs.With, names) {
		if info, err := os.Stat(name); err == nil && s.cfg.exceedsLimit(info.Size()) {
			a.localOnlyReason = s.cfg.describeTooLarge(strconv.Quote(name), info.Size())
		}
	}

	if a.localOnlyReason == "" && needs.Program != "" {
		a.arch = exec.Architecture(needs.Program)
	}
	return names, nil
}

// upload stores a file at the node for later jobs to refer to.
func (s *submitter) upload(ctx context.Context, name string) (client.TaskFile, error) {
	f, err := runner.StatFile(name)
	if err == nil {
		err = runner.CheckPortable(name)
	}
	if err != nil {
		return client.TaskFile(f), err
	}
	var content jobs.Content
	err = s.node.retryRefused(ctx, func() (err error) {
		content, err = s.queue.Upload(ctx, name)
		return err
	})
	f.Sum, f.Size = content.Sum, content.Size
	return client.TaskFile(f), err
}

func (s *submitter) reupload(ctx context.Context, files []client.TaskFile) error {
	for _, f := range files {
		now, err := s.upload(ctx, filepath.FromSlash(f.Path))
		if err != nil {
			return fmt.Errorf("upload %s: %w", f.Path, err)
		}
		if now.Sum != f.Sum {
			return fmt.Errorf("%s has changed since the run began", f.Path)
		}
	}
	return nil
}
