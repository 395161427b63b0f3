package jobs

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// ActionFile is a file that comes along with a job. Its program finds it under the path,
// below the folder in which it starts.
type ActionFile struct {
	Path       string `json:"path"`   // relative, with '/' between its parts
	Sum        string `json:"sha512"` // of its bytes, in hexadecimal
	Size       int64  `json:"size"`
	Executable bool   `json:"executable,omitempty"`
}

// OrderFile is a file of a job to submit.
type OrderFile struct {
	Path       string
	Executable bool
	Upload     Upload
}

// Content returns what is in the file.
func (f ActionFile) Content() (Content, error) {
	sum, err := ParseValue(f.Sum)
	return Content{Sum: sum, Size: f.Size}, err
}

// maxPathPart bounds each part of a path: no file system has longer names.
const maxPathPart = 255

// CheckPath returns an *Error that says why a file of a job cannot have the path, nil if it
// can: it must not lead out of the folder that the job gets.
func CheckPath(where, name string) error {
	wrong := func(format string, args ...any) error {
		return Invalid(where, "files", "value_error.path", "%q "+format, append([]any{Clip(name)}, args...)...)
	}
	long := func(part string) bool { return len(part) > maxPathPart }
	switch clean := path.Clean(name); {
	case name == "":
		return Invalid(where, "files", "value_error.missing", "a file has no path; give one such as lib/model.bin")
	case !utf8.ValidString(name) || strings.ContainsRune(name, 0):
		return wrong("is not a path in UTF-8 without zero bytes; give the file another name")
	case path.IsAbs(name):
		return wrong("is absolute; give a path below the folder in which the program starts")
	case !filepath.IsLocal(name) || clean == ".":
		return wrong("does not name a file below the folder in which the program starts")
	case clean != name:
		return wrong("is not the shortest form of that path; write %q", Clip(clean))
	case slices.ContainsFunc(strings.Split(name, "/"), long):
		return wrong("has a part of more than %d bytes, which is the limit for the name of a file", maxPathPart)
	}
	return nil
}

// checkFiles returns an *Error unless all files can be in one folder, and the program that
// the action names is one of them if it has a path, of which it leaves the shortest form.
func (a *Action) checkFiles() error {
	if len(a.Files) == 0 && a.Program == "" {
		return nil
	}
	there := map[string]bool{} // whether it is executable
	for _, f := range a.Files {
		if err := CheckPath("body", f.Path); err != nil {
			return err
		}
		if _, twice := there[f.Path]; twice {
			return Invalid("body", "files", "value_error.path", "there are two files %q; give each a path of its own", Clip(f.Path))
		}
		there[f.Path] = f.Executable
	}
	for _, f := range a.Files {
		for dir := path.Dir(f.Path); dir != "."; dir = path.Dir(dir) {
			if _, file := there[dir]; file {
				return Invalid("body", "files", "value_error.path", "%q is a file, and the folder of %q; rename one of them", Clip(dir), Clip(f.Path))
			}
		}
	}
	return a.checkProgram(there)
}

func (a *Action) checkProgram(files map[string]bool) error {
	wrong := func(format string, args ...any) error {
		return Invalid("body", "program", "value_error.path", "%q "+format, append([]any{Clip(a.Program)}, args...)...)
	}
	if strings.Contains(a.Program, "/") { // ./tool is a file, whatever the workers have
		if clean := path.Clean(a.Program); clean == a.Program || files[clean] {
			a.Program = clean
		}
	}
	executable, came := files[a.Program]
	switch name := a.Program; {
	case name == "":
	case !utf8.ValidString(name) || strings.ContainsRune(name, 0) || name == "." || name == ".." || len(name) > maxPathPart && !came:
		return wrong("is not the name of a program, such as ffmpeg, nor the path of one of the files")
	case !strings.Contains(name, "/"):
	case !came:
		return wrong("is not the path of one of the files; send the program along as such, or give a name without a '/' for one that the workers have")
	case !executable:
		return wrong(`is a file that is not executable; mark it with "executable":true`)
	}
	if a.Program == a.Kind {
		a.Program = ""
	}
	return nil
}

// ProgramName returns the name of the program: that of the kind, unless the action says
// another.
func (a *Action) ProgramName() string {
	if a.Program != "" {
		return a.Program
	}
	return a.Kind
}
