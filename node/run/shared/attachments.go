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
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/run/output"
	"workmanager/web/client"
)

// File is a file that is part of a job.
type File = client.TaskFile

// attachments has what a worker needs for every job of a run.
type attachments struct {
	files []File
	env   map[string]string
	arch  string // of a program among the files; "" means any
	// obstacle is the reason why no worker can run the jobs, or "".
	obstacle string
}

// Needs names what every job of a run needs in addition to its input.
type Needs struct {
	// Program is the command's first word if that is a path, and Words are its other words without placeholders.
	Program string
	Words   []string
	With    []string // the files of --with
	Env     map[string]string
}

// Attach uploads the files of --with and those that the command names. If no worker can run the jobs,
// nothing is uploaded and isPortable is false.
func (r *Run) Attach(ctx context.Context, needs Needs) (files []File, isPortable bool, err error) {
	s := r.submitter
	a := &s.attachments
	a.env = needs.Env
	named, err := s.findFiles(needs)
	switch {
	case err != nil:
		return nil, false, err
	case a.obstacle != "" && !r.cfg.usesSlots():
		return nil, false, fmt.Errorf("no job can run on a worker: %s", a.obstacle)
	case a.obstacle != "":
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
		a.files = append(a.files, f)
	}
	a.files = Distinct(a.files)
	return a.files, true, nil
}

// SetFiles gives the jobs files that were hashed and not uploaded. Only a job that an earlier invocation has
// submitted with them needs them.
func (r *Run) SetFiles(files []File) { r.submitter.attachments.files = files }

// Distinct removes the files whose path occurs earlier.
func Distinct(files []File) []File {
	isSeen := map[string]bool{}
	return slices.DeleteFunc(files, func(f File) bool {
		wasSeen := isSeen[f.Path]
		isSeen[f.Path] = true
		return wasSeen
	})
}

// findFiles returns the files that the command names, and notes what keeps the jobs from workers.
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
			a.obstacle = fmt.Sprintf("%q is a directory; send it, or the files in it that jobs need, with --with", word)
		case !info.Mode().IsRegular():
			// A device is present on every machine.
		case CheckPortable(word) != nil:
			a.obstacle = CheckPortable(word).Error()
		default:
			names = append(names, word)
		}
	}
	for _, name := range slices.Concat(needs.With, names) {
		if info, err := os.Stat(name); err == nil && s.cfg.exceedsLimit(info.Size()) {
			a.obstacle = s.cfg.describeExcess(strconv.Quote(name), info.Size())
		}
	}
	if a.obstacle == "" && needs.Program != "" {
		a.arch = exec.Architecture(needs.Program)
	}
	return names, nil
}

// CheckPortable returns an error if a file cannot have the same name on a worker.
func CheckPortable(name string) error {
	switch {
	case !filepath.IsLocal(name):
		return fmt.Errorf("%q is not a relative path inside the current directory", name)
	case !utf8.ValidString(name):
		return fmt.Errorf("the name %q is not UTF-8", name)
	}
	return nil
}

// PathOf returns the Path of the File with the given name.
func PathOf(name string) string { return filepath.ToSlash(filepath.Clean(name)) }

// StatFile describes a regular file without its size and hash.
func StatFile(name string) (File, error) {
	info, err := os.Stat(name)
	if err != nil {
		return File{}, err
	}
	if !info.Mode().IsRegular() {
		return File{}, errors.New("not a regular file")
	}
	return File{Path: PathOf(name), Executable: info.Mode()&0o111 != 0}, nil
}

// upload stores a file at the node for later jobs to refer to.
func (s *submitter) upload(ctx context.Context, name string) (File, error) {
	f, err := StatFile(name)
	if err == nil {
		err = CheckPortable(name)
	}
	if err != nil {
		return f, err
	}
	var content jobs.Content
	err = s.node.retryRefused(ctx, func() (err error) {
		content, err = s.queue.Upload(ctx, name)
		return err
	})
	f.Sum, f.Size = content.Sum, content.Size
	return f, err
}

func (s *submitter) reupload(ctx context.Context, files []File) error {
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

// ClipName shortens a name to the node's limit, keeping the end.
func ClipName(name string) string {
	name = strings.ToValidUTF8(name, "\uFFFD") // as JSON would, which makes the name longer
	if len(name) <= jobs.MaxNameBytes {
		return name
	}
	return strings.ToValidUTF8(name[len(name)-jobs.MaxNameBytes:], "")
}
