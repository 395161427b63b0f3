package run

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"workmanager/node/run/output"
	"workmanager/node/run/shared"
)

// attachments describes the files and variables that are part of every job of a run: the files of --with, and
// for workers also the files that the command names and the variables of --env.
type attachments struct {
	files []shared.File
	// keyParts is their part of a job's key. recipeParts omits the scripts, whose change only causes a warning.
	keyParts, recipeParts []string
	// releasedParts, unless nil, returns recipeParts with the run's own files below --with, which earlier releases counted.
	releasedParts func() []string
}

// newAttachments describes files, among which are those of with.
func (v *commandVersion) newAttachments(files []shared.File, with []string, env map[string]string) attachments {
	a := attachments{files: files}
	scripts := slices.Collect(maps.Keys(v.programs))
	for _, f := range files {
		a.keyParts = append(a.keyParts, f.Path, f.Sum.String())
		isFile := func(name string) bool { return shared.PathOf(name) == f.Path }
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

func pathsOf(files []shared.File) (paths []string) {
	for _, f := range files {
		paths = append(paths, f.Path)
	}
	return paths
}

// hashFiles describes the files of --with.
func hashFiles(with []string) (files []shared.File, _ error) {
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
	return shared.Distinct(files), nil
}

func hashFile(name string) (shared.File, error) {
	f, err := shared.StatFile(name)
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

// lookUpEnv returns the variables of --env.
func lookUpEnv(names []string) (map[string]string, error) {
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
