package jobs

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file validates the files attached to an Action. If Action.Program is empty, Action.Kind names the program.

// ActionFile is a file attached to a job, placed at Path below the program's working directory.
type ActionFile struct {
	Path       string `json:"path"`   // relative and slash-separated
	Sum        string `json:"sha512"` // in hexadecimal
	Size       int64  `json:"size"`
	Executable bool   `json:"executable,omitempty"`
}

// TaskSpecFile is a file attached to a submission.
type TaskSpecFile struct {
	Path       string
	Executable bool
	Upload     Upload
}

// Content returns the file's hash and size.
func (f ActionFile) Content() (Content, error) {
	sum, err := ParseValue(f.Sum)
	return Content{Sum: sum, Size: f.Size}, err
}

// maxPathPart limits each element of a path, as file systems do.
const maxPathPart = 255

// CheckPath returns an *Error unless name is a valid path for an attached file. The path must
// be clean and stay inside the job's directory.
func CheckPath(where, name string) error {
	invalid := func(format string, args ...any) error {
		return Invalid(where, "files", "value_error.path", "%q "+format, append([]any{Clip(name)}, args...)...)
	}
	long := func(part string) bool { return len(part) > maxPathPart }
	switch clean := path.Clean(name); {
	case name == "":
		return Invalid(where, "files", "value_error.missing", "a file has no path; give one such as lib/model.bin")
	case !utf8.ValidString(name) || strings.ContainsRune(name, 0):
		return invalid("is not UTF-8 or contains a NUL byte; rename the file")
	case path.IsAbs(name):
		return invalid("is absolute; use a path inside the program's working directory")
	case !filepath.IsLocal(name) || clean == ".":
		return invalid("does not name a file inside the program's working directory")
	case clean != name:
		return invalid("is not the shortest form of that path; write %q", Clip(clean))
	case slices.ContainsFunc(strings.Split(name, "/"), long):
		return invalid("has an element longer than %d bytes, the limit for a file name", maxPathPart)
	}
	return nil
}

// CheckFiles returns an *Error unless the files fit into a single directory tree. If a.Program is a
// path, the path must name an attached file, and is cleaned.
func (a *Action) CheckFiles() error {
	if len(a.Files) == 0 && a.Program == "" {
		return nil
	}
	paths := map[string]bool{} // maps each attached file's path to whether the file is executable
	for _, f := range a.Files {
		if err := CheckPath("body", f.Path); err != nil {
			return err
		}
		if _, twice := paths[f.Path]; twice {
			return Invalid("body", "files", "value_error.path", "duplicate path %q; give each file a different path", Clip(f.Path))
		}
		paths[f.Path] = f.Executable
	}
	for _, f := range a.Files {
		for dir := path.Dir(f.Path); dir != "."; dir = path.Dir(dir) {
			if _, file := paths[dir]; file {
				return Invalid("body", "files", "value_error.path", "%q is both a file and a directory containing %q; rename one of them", Clip(dir), Clip(f.Path))
			}
		}
	}
	return a.checkProgram(paths)
}

func (a *Action) checkProgram(files map[string]bool) error {
	invalid := func(format string, args ...any) error {
		return Invalid("body", "program", "value_error.path", "%q "+format, append([]any{Clip(a.Program)}, args...)...)
	}
	if strings.Contains(a.Program, "/") { // ./tool means the attached file, not an installed program
		if clean := path.Clean(a.Program); clean == a.Program || files[clean] {
			a.Program = clean
		}
	}
	executable, isAttached := files[a.Program]
	switch name := a.Program; {
	case name == "":
	case !utf8.ValidString(name) || strings.ContainsRune(name, 0) || name == "." || name == ".." || len(name) > maxPathPart && !isAttached:
		return invalid("is not the name of a program, such as ffmpeg, nor the path of one of the files")
	case !strings.Contains(name, "/"):
	case !isAttached:
		return invalid("is not the path of one of the files; attach the program, or use a name without '/' for a program installed on the workers")
	case !executable:
		return invalid(`is a file that is not executable; mark it with "executable":true`)
	}
	if a.Program == a.Kind {
		a.Program = ""
	}
	return nil
}

// ProgramName returns a.Program, or the kind by default.
func (a *Action) ProgramName() string {
	if a.Program != "" {
		return a.Program
	}
	return a.Kind
}
