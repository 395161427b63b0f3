package runner

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/output"
	"workmanager/node/runner/pool"
)

// File is a file that is part of every job. It has the fields of client.TaskFile.
type File struct {
	Path       string
	Sum        jobs.Value
	Size       int64
	Executable bool
}

// attachments describes the files and variables that are part of every job of a run: the files of --with, and
// for workers also the files that the command names and the variables of --env.
type attachments struct {
	files []File
	// keyParts is what the attachments add to a job's key, and recipeParts what they add to its recipe: the hash of
	// everything but the input that determines its result. recipeParts omits
	// the scripts, because a changed script does not by itself run a job again.
	keyParts, recipeParts []string
	// releasedParts, unless nil, returns recipeParts as 0.4.0 computed it, which included the files that the
	// run itself writes below a --with directory.
	releasedParts func() []string
}

// newAttachments builds the attachments from files and env. with lists the files that came from --with.
func (v *commandVersion) newAttachments(files []File, with []string, env map[string]string) attachments {
	a := attachments{files: files}
	scripts := slices.Collect(maps.Keys(v.programs))
	for _, f := range files {
		a.keyParts = append(a.keyParts, f.Path, f.Sum.String())
		isFile := func(name string) bool { return PathOf(name) == f.Path }
		if !slices.ContainsFunc(scripts, isFile) || slices.ContainsFunc(with, isFile) {
			a.recipeParts = append(a.recipeParts, f.Path, f.Sum.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		a.keyParts = append(a.keyParts, name, env[name])
		a.recipeParts = append(a.recipeParts, name, env[name])
	}
	return a
}

func pathsOf(files []File) (paths []string) {
	for _, f := range files {
		paths = append(paths, f.Path)
	}
	return paths
}

// HashFiles returns the path, size and hash of each file of --with.
func HashFiles(with []string) (files []File, _ error) {
	for _, name := range with {
		f, err := hashFile(name)
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathErr.Err
		}
		if err != nil {
			return nil, fmt.Errorf("--with %s: %w", name, err)
		}
		files = append(files, f)
	}
	return Distinct(files), nil
}

func hashFile(name string) (File, error) {
	f, err := StatFile(name)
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

// LookUpEnv returns the variables of --env.
func LookUpEnv(names []string) (map[string]string, error) {
	env := map[string]string{}
	for _, name := range names {
		value, ok := os.LookupEnv(name)
		if !ok {
			return nil, fmt.Errorf("--env %s: the variable is not set", name)
		}
		env[name] = value
	}
	return env, nil
}

// attach reads the files and variables that are part of every job.
func (e *engine) attach(ctx context.Context) error {
	e.tracker.baseline.open()
	with, all, err := withLister{e.tracker}.list(ctx) // all also has the files that the run itself writes
	if err != nil {
		return err
	}
	var env map[string]string
	if e.cfg.Shared {
		if env, err = LookUpEnv(e.cfg.Env); err != nil {
			return err
		}
	}
	files, isUploaded, err := e.backend.Prepare(ctx, with, env)
	if isUploaded {
		e.noteUploads(files)
	}
	a := e.version.newAttachments(files, with, env)
	if len(with) < len(all) {
		a.releasedParts = sync.OnceValue(func() []string {
			allFiles, _ := HashFiles(all) // after an error, the job's hash matches no record, so nothing is reused
			return e.version.newAttachments(Distinct(append(allFiles, files...)), all, env).recipeParts
		})
	}
	e.planner.attachments = a
	return err
}

// noteUploads reports which files were uploaded, and warns about local dependencies of the command that the workers lack.
func (e *engine) noteUploads(files []File) {
	if e.cfg.Key != "" {
		e.version.exemptUploads(files)
	}
	e.missingRemotely.warn(pool.NotShared)
	if len(files) > 0 {
		e.cfg.Observer.Notice("uploaded for workers: " + display.List(pathsOf(files)))
	}
}

// exemptUploads omits the uploaded data files from the command's version. They are part of each job's key, so under --key
// a change to one makes the jobs run again, and needs no warning.
func (v *commandVersion) exemptUploads(files []File) {
	for name := range v.fingerprints {
		_, isProgram := v.programs[name]
		if !isProgram && slices.ContainsFunc(files, func(f File) bool { return f.Path == PathOf(name) }) {
			v.fingerprints[name] = exempt
		}
	}
}

// Distinct removes the files whose path occurs earlier.
func Distinct(files []File) []File {
	isSeen := map[string]bool{}
	return slices.DeleteFunc(files, func(f File) bool {
		wasSeen := isSeen[f.Path]
		isSeen[f.Path] = true
		return wasSeen
	})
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
