// Package registry defines registered programs. An operator registers a program under a name. Enrolled workers
// (workers with a worker credential) run it for any client's job that has the name as its kind.
//
// A registration is stored as a hidden, open job with the kind jobs.ProgramKind, and is therefore
// replicated, backed up and restored with its files like any job.
//
// handlers.go has the programs that run as handlers, and backlog.go the work for which the fleet launches workers.
package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
)

const (
	// MaxPrograms bounds the registered versions of all programs.
	MaxPrograms = 1000
	// DefaultExpect is the assumed duration of a job until a duration has been measured.
	DefaultExpect = 10 * time.Second
)

// Program is one registered version of a program.
type Program struct {
	Name    string        `json:"name"`
	Version string        `json:"version"`
	Command []string      `json:"command"` // the first word is one of Files, or a program installed on the workers
	Needs   jobs.Needs    `json:"needs,omitzero"`
	Expect  time.Duration `json:"expect,omitempty"` // assumed duration of a job; 0 means DefaultExpect

	// For a handler program:
	Serves     []string `json:"serves,omitempty"`      // the kinds of its handlers
	As         string   `json:"as,omitempty"`          // the client whose jobs it handles, and whose identity it uses
	Slots      int      `json:"slots,omitempty"`       // concurrent jobs per worker; 0 means one per core
	PerProcess int      `json:"per_process,omitempty"` // concurrent jobs per process; 0 means one
	MaxRSS     int64    `json:"max_rss,omitempty"`     // bytes beyond which a process is replaced; 0 means no limit

	// From the registration's job:
	ID      jobs.ID           `json:"-"`
	Files   []jobs.ActionFile `json:"-"`
	By      string            `json:"-"` // the operator who registered the program
	AddedAt time.Time         `json:"-"`
}

// Kind returns NAME@VERSION, the kind that selects exactly this version.
func (p *Program) Kind() string { return p.Name + "@" + p.Version }

// SplitProgram returns the parts of NAME@VERSION, or of NAME.
func SplitProgram(where, kind string) (name, version string, err error) {
	if err := jobs.CheckKind(where, kind); err != nil {
		return "", "", err
	}
	name, version, versioned := strings.Cut(kind, "@")
	if strings.Trim(name, ".") == "" || versioned && version == "" || strings.Contains(version, "@") {
		return "", "", jobs.Invalid(where, "kind", "value_error.str.regex", "%q is not NAME or NAME@VERSION, such as resize@2", kind)
	}
	return name, version, nil
}

// TaskSpec returns the submission that registers the program with the given files. No worker matches NoArch, so
// the job is never leased and stays open.
func (p Program) TaskSpec(files []jobs.TaskSpecFile) (jobs.TaskSpec, error) {
	switch {
	case len(p.Command) == 0 || p.Command[0] == "":
		return jobs.TaskSpec{}, jobs.Invalid("body", "command", "value_error.missing", "is empty; its first word must be one of the files, or a program installed on the workers")
	case slices.ContainsFunc(p.Command, func(w string) bool { return strings.ContainsRune(w, 0) }):
		return jobs.TaskSpec{}, jobs.Invalid("body", "command", "value_error.str", "contains a zero byte, which arguments cannot contain")
	case p.Expect < 0 || p.Expect > jobs.MaxTimeout:
		return jobs.TaskSpec{}, jobs.Invalid("body", "expect", "value_error.duration", "%v is not from 0 to %v", p.Expect, jobs.MaxTimeout)
	}
	if err := cmp.Or(jobs.CheckKind("path", p.Kind()), p.Needs.Check("body"), p.checkHandlers()); err != nil {
		return jobs.TaskSpec{}, err
	}

	if p.HasHandlers() {
		p.Name = handlerRowPrefix + p.Name
	}
	text, err := jobs.Marshal(p)
	return jobs.TaskSpec{ID: p.ID, Name: p.By, Files: files, Needs: jobs.Needs{Arch: jobs.NoArch},
		Action: jobs.Action{Kind: jobs.ProgramKind, Program: p.Command[0], Args: []jobs.Arg{jobs.Arg(text)}}}, err
}

// ProgramOf decodes a program from the stored action.
func ProgramOf(action []byte) (p Program, err error) {
	a, err := jobs.DecodeAction(action)
	if err == nil && len(a.Args) == 1 {
		err = json.Unmarshal([]byte(a.Args[0]), &p)
	}
	if err != nil || len(p.Command) == 0 {
		return p, fmt.Errorf("decode a registered program: missing command (%v)", err)
	}
	p.Name = strings.TrimPrefix(p.Name, handlerRowPrefix)
	p.Files, p.Command[0] = a.Files, a.ProgramName()
	return p, nil
}

// Same reports whether two registrations have the same command, files and settings.
func (p *Program) Same(o *Program) bool {
	if !slices.Equal(p.Command, o.Command) || !slices.Equal(p.Files, o.Files) {
		return false
	}
	return p.Needs == o.Needs && p.Expect == o.Expect && p.hasSameHandlers(o)
}

// Run returns the action that a worker executes for a job: the registered command followed by the
// job's arguments, with the files of both. A job that tries to override the program gets an error.
// Run sets Action.Steered if the client added arguments or files.
func (p *Program) Run(job jobs.Action) (jobs.Action, error) {
	refuse := func(what string) (jobs.Action, error) {
		return jobs.Action{}, jobs.Errorf(jobs.CodeForbidden, "%s is a registered program, and its jobs may not choose %s: leave that out, or use a kind of your own", p.Name, what)
	}

	switch {
	case job.Program != "" && job.Program != p.Name:
		return refuse(fmt.Sprintf("another program (%q)", jobs.Clip(job.Program)))
	case len(job.Env) > 0:
		return refuse("environment variables")
	}

	a := jobs.Action{Kind: job.Kind, Program: p.Command[0], Input: job.Input, Files: slices.Clone(p.Files), Steered: len(job.Args)+len(job.Files) > 0}
	for _, f := range p.Files {
		if IsLibrary(f.Path) {
			a.Libraries = append(a.Libraries, f.Path)
		}
	}

	for _, word := range p.Command[1:] {
		a.Args = append(a.Args, jobs.Arg(word))
	}
	a.Args = append(a.Args, job.Args...)

	for _, f := range job.Files {
		if slices.Contains(p.Files, f) {
			continue
		}
		if f.Path == a.Program || f.Path == job.Kind && f.Executable {
			return refuse(fmt.Sprintf("a file %q that replaces the program", jobs.Clip(f.Path)))
		}
		a.Files = append(a.Files, f)
	}

	if err := a.CheckFiles(); err != nil {
		return refuse("files that conflict with the registered files (" + err.Error() + ")")
	}

	return a, nil
}

// IsLibrary reports whether a path names a shared library, such as libz.so or lib/libz.so.1.
func IsLibrary(path string) bool {
	name := path[strings.LastIndexByte(path, '/')+1:]
	return strings.HasSuffix(name, ".so") || strings.Contains(name, ".so.")
}

// NeedsOf combines the program's needs with a job's. A job may raise cores and memory, and lower the timeout.
func (p *Program) NeedsOf(job jobs.Needs) jobs.Needs {
	n := jobs.Needs{Cores: max(p.Needs.Cores, job.Cores), Memory: max(p.Needs.Memory, job.Memory), Arch: cmp.Or(job.Arch, p.Needs.Arch), Timeout: p.Needs.Timeout}
	if n.Timeout == 0 || job.Timeout > 0 && job.Timeout < n.Timeout {
		n.Timeout = job.Timeout
	}
	return n
}

// Programs are the registered versions, the oldest first.
type Programs []Program

// Find returns the version that runs in the sandbox for jobs of a kind, or nil. A name without a version
// selects the latest registration. Find never returns a handler program; see Serving.
func (all Programs) Find(kind string) *Program {
	if p := all.programForKind(kind); p != nil && !p.HasHandlers() {
		return p
	}
	return nil
}

// Named returns the registration NAME@VERSION, or the latest of NAME, or nil. It may be a handler program.
func (all Programs) Named(kind string) *Program {
	name, version, versioned := strings.Cut(kind, "@")
	for i := len(all) - 1; i >= 0; i-- {
		if p := &all[i]; p.Name == name && (!versioned || p.Version == version) {
			return p
		}
	}
	return nil
}

// Resolve keeps one registration per version. Disconnected nodes can both register the same
// version, and the later registration wins. conflicts lists the versions whose registrations differ.
func (all Programs) Resolve() (winners, losers Programs, conflicts []string) {
	for _, p := range all {
		winner := all.Named(p.Kind())
		if winner.ID == p.ID {
			winners = append(winners, p)
			continue
		}
		if losers = append(losers, p); !winner.Same(&p) && !slices.Contains(conflicts, p.Kind()) {
			conflicts = append(conflicts, p.Kind())
		}
	}
	return winners, losers, conflicts
}

// DescribeConflict returns the alarm text for a conflict found by Resolve.
func DescribeConflict(kind string) string {
	name, _, _ := strings.Cut(kind, "@")
	return fmt.Sprintf("%s was registered as two different programs while the nodes were disconnected; the later registration is used, and jobs may have run with either. Add the correct program again with 'workmanager program add %s'", kind, name)
}
