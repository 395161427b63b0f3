package run

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/output"
	"workmanager/web/client"
)

// attachments has the files and variables that a worker, which cannot read this machine's disk, needs for
// every job of a run: the files named by the command or by --with, and the variables of --env.
type attachments struct {
	files []client.TaskFile
	env   map[string]string
	arch  string // of a program among the files; "" means any
	// obstacle is the reason why no worker can run the jobs, or "".
	obstacle string
}

// keyParts describes the attachments for a job's key, omitting the files for which skip is true. A job
// with other attachments is another job.
func (a *attachments) keyParts(skip func(path string) bool) (marks []string) {
	for _, f := range a.files {
		if skip == nil || !skip(f.Path) {
			marks = append(marks, f.Path, f.Sum.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(a.env)) {
		marks = append(marks, name, a.env[name])
	}
	return marks
}

// prepareAttachments uploads the attachments of a shared run, whose jobs workers may lease. Other runs
// only hash the files of --with, which are part of each job's idempotency key.
func (e *engine) prepareAttachments(ctx context.Context) error {
	a := &e.attachments
	with, err := listFiles(e.With)
	if err != nil {
		return err
	}
	names, describe := with, hashFile
	if e.Shared {
		named, err := e.findAttachments(with)
		switch {
		case err != nil:
			return err
		case a.obstacle != "" && e.Elsewhere: // no job may execute on this machine
			return fmt.Errorf("no job can run on a worker: %s", a.obstacle)
		case a.obstacle == "":
			names = slices.Concat(with, named)
			describe = func(name string) (client.TaskFile, error) { return e.upload(ctx, name) }
		}
	}
	var paths []string
	seen := map[string]bool{}
	for _, name := range names {
		f, err := describe(name)
		if err != nil {
			if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
				err = pathErr.Err
			}
			if slices.Contains(with, name) {
				return fmt.Errorf("--with %s: %w", name, err)
			}
			return fmt.Errorf("upload %s: %w", name, err)
		}
		if !seen[f.Path] {
			seen[f.Path] = true
			a.files, paths = append(a.files, f), append(paths, f.Path)
		}
	}
	if e.Shared && a.obstacle == "" && len(paths) > 0 {
		e.Observer.Notice("uploaded for workers: " + ListText(paths))
	}
	hasPath := func(path string) func(string) bool {
		return func(name string) bool { return attachedPath(name) == path }
	}
	// e.programs already has fingerprints of the command's program and scripts, so omit those unless given by --with.
	scripts := slices.Collect(maps.Keys(e.programs))
	e.recipeKeyParts = a.keyParts(func(path string) bool {
		return slices.ContainsFunc(scripts, hasPath(path)) && !slices.ContainsFunc(with, hasPath(path))
	})
	return nil
}

// listFiles replaces the directories among the names of --with by the files below them.
func listFiles(with []string) (files []string, _ error) {
	for _, name := range with {
		err := link.Walk(name, func(file string, info fs.FileInfo) error {
			if !info.IsDir() {
				files = append(files, file)
			}
			return nil
		})
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			return nil, fmt.Errorf("--with %s: %w", pathErr.Path, pathErr.Err)
		}
	}
	return files, nil
}

// findAttachments reads the variables of --env, and returns the files named by the command.
func (e *engine) findAttachments(with []string) (names []string, err error) {
	a := &e.attachments
	a.env = map[string]string{}
	for _, name := range e.Env {
		value, ok := os.LookupEnv(name)
		if !ok {
			return nil, fmt.Errorf("--env %s: the variable is not set", name)
		}
		a.env[name] = value
	}
	for i, word := range e.Command {
		if e.command.HasPlaceholder(i) || i == 0 && !strings.Contains(word, "/") {
			continue // the input, or a program on the worker's PATH
		}
		info, err := os.Stat(word)
		switch {
		case i == 0 && (err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0):
			return nil, fmt.Errorf("cannot upload the program %s: not an executable file", word)
		case err != nil || !info.IsDir() && !info.Mode().IsRegular():
			// Not a file, or a device present on every machine.
		case info.IsDir() && slices.ContainsFunc(with, func(name string) bool { return output.IsInside(word, name) }):
			// The directory exists on the worker, with the files of --with.
		case info.IsDir():
			a.obstacle = fmt.Sprintf("%q is a directory; send it, or the files in it that jobs need, with --with", word)
		case checkPortable(word) != nil:
			a.obstacle = checkPortable(word).Error()
		default:
			names = append(names, word)
		}
	}
	for _, name := range slices.Concat(with, names) {
		if info, err := os.Stat(name); err == nil && e.exceedsNodeLimit(info.Size()) {
			a.obstacle = e.describeExcess(strconv.Quote(name), info.Size())
		}
	}
	if a.obstacle == "" && len(e.Command) > 0 && strings.Contains(e.Command[0], "/") {
		a.arch = agent.Architecture(e.Command[0])
	}
	return names, nil
}

// checkPortable returns an error if a file cannot have the same name on a worker.
func checkPortable(name string) error {
	if filepath.IsLocal(name) && !utf8.ValidString(name) {
		return fmt.Errorf("the name %q is not UTF-8", name)
	}
	return checkLocal(name)
}

func checkLocal(name string) error {
	if !filepath.IsLocal(name) {
		return fmt.Errorf("%q is not a relative path inside the current directory", name)
	}
	return nil
}

func attachedPath(name string) string { return filepath.ToSlash(filepath.Clean(name)) }

// statAttachment describes a file without hashing.
func statAttachment(name string) (client.TaskFile, error) {
	info, err := os.Stat(name)
	if err != nil {
		return client.TaskFile{}, err
	}
	if !info.Mode().IsRegular() {
		return client.TaskFile{}, errors.New("not a regular file")
	}
	return client.TaskFile{Path: attachedPath(name), Executable: info.Mode()&0o111 != 0}, nil
}

// upload stores a file at the node for later jobs to refer to.
func (e *engine) upload(ctx context.Context, name string) (client.TaskFile, error) {
	f, err := statAttachment(name)
	if err == nil {
		err = checkPortable(name)
	}
	if err != nil {
		return f, err
	}
	var content jobs.Content
	err = e.retryRefused(ctx, func() (err error) {
		content, err = e.queue.Upload(ctx, name)
		return err
	})
	f.Sum, f.Size = content.Sum, content.Size
	return f, err
}

func hashFile(name string) (client.TaskFile, error) {
	f, err := statAttachment(name)
	if err != nil {
		return f, err
	}
	file, err := os.Open(name)
	if err != nil {
		return f, err
	}
	defer file.Close()
	content, err := output.Digest(file)
	f.Sum, f.Size = content.Sum, content.Size
	return f, err
}
