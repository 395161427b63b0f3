package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"workmanager/node/runner"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/input"
	"workmanager/node/runner/pool"
)

// This file prepares the jobs for the machines of -S.

const (
	// temporaryDir is the value of --wd that gives each job a directory of its own.
	temporaryDir = "..."
	// maxHostSlots is the number of slots of a host for -j 0. It fits the usual limit of 1,024 open files.
	maxHostSlots = 128
)

// machines lists the machines named by -S, or only the local machine without -S.
type machines struct {
	jobs       string // the value of -j
	logins     []login
	hosts      []link.Spec // the logins of other machines
	localSlots int
	slots      int // total slots on all machines
}

// findMachines reads the logins and counts their slots. A host's CPUs are unknown before the login,
// so the total assumes as many CPUs as this machine has.
func findMachines(o *Options, cfg Config) (m machines, err error) {
	m.jobs = o.jobs
	if m.logins, err = o.readLogins(cfg.Stdin); err != nil {
		return m, err
	}

	for _, l := range m.logins {
		var n int
		if l.isLocal() {
			n, err = parseSlots(m.jobs, cmp.Or(l.Count, cfg.CPUs))
			m.localSlots = n
		} else {
			n, err = m.hostSlots(l.Count, cfg.CPUs, 0)
			m.hosts = append(m.hosts, l.Spec)
		}
		if err != nil {
			return m, err
		}
		m.slots += n
	}
	return m, nil
}

// LocalSlots returns the number of jobs that run at once on this machine.
func (m *machines) LocalSlots() int { return m.localSlots }

// hostSlots returns the number of slots of a host. It applies -j to the login's Count, or else to the host's CPUs. For
// -j 0, parseSlots returns maxSlots, which is replaced by maxHostSlots.
func (m *machines) hostSlots(count, cpus int, _ int64) (int, error) {
	n, err := parseSlots(m.jobs, cmp.Or(count, cpus))
	if n == maxSlots {
		n = maxHostSlots
	}
	return n, err
}

// Hosts returns the value for runner.Config.Hosts. See link.Config for the arguments.
func (inv *Invocation) Hosts(version string, onLogin func(isActive bool)) runner.Hosts {
	if len(inv.hosts) == 0 {
		return nil
	}
	return hosts.New(link.Config{Hosts: inv.hosts, Slots: inv.hostSlots, Version: version, OnLogin: onLogin}, hostFrontend{inv})
}

// loginOf returns the login with the name of a link.Host; "" means this machine.
func (m *machines) loginOf(name string) *login {
	if i := slices.IndexFunc(m.logins, func(l login) bool { return l.Name == name }); i >= 0 {
		return &m.logins[i]
	}
	return &login{link.Spec{Name: localName}, localName}
}

// planHosts finds the variables and files that all jobs on a host share.
func (inv *Invocation) planHosts() (err error) {
	o, plan := inv.opts, &inv.hostPlan
	if len(inv.hosts) == 0 {
		if o.transfer || o.cleanup || len(o.transferFiles)+len(o.returns)+len(o.baseFiles) > 0 {
			fmt.Fprintln(inv.Stderr, Prefix+"-S names no other host, so no files are transferred, returned or cleaned up")
		}
		return nil
	}

	if inv.dir, err = os.Getwd(); err != nil {
		return err
	}

	plan.Env = []string{"PARALLEL_PID=" + strconv.Itoa(os.Getpid())}
	for _, name := range o.env {
		if name == "_" {
			return errors.New("--env _ is not supported; name the variables and functions, as in --env A,B")
		}
		for _, key := range []string{name, "BASH_FUNC_" + name + "%%", "BASH_FUNC_" + name + "()"} {
			if value, ok := os.LookupEnv(key); ok {
				plan.Env = append(plan.Env, key+"="+value)
			}
		}
	}

	plan.Dir, plan.Cleanup = ".", o.cleanup
	if !inv.workDir.hasPlaceholder() {
		plan.Dir = inv.hostDir(o.workDir)
	}

	for _, name := range o.baseFiles {
		f := hostFile(name)
		switch _, err := os.Stat(name); {
		case err != nil:
			return fmt.Errorf("--basefile: %w", err)
		case inv.workDir.hasPlaceholder() && !filepath.IsAbs(f.Name):
			return fmt.Errorf("--basefile %s: a placeholder in --wd needs an absolute name; use --transferfile", name)
		case plan.Dir == "" && !filepath.IsLocal(f.Name):
			return fmt.Errorf("--basefile %s: --wd ... needs a relative name; DIR/./NAME sends the file as NAME", name)
		}
		plan.Files = append(plan.Files, f)
	}

	// Expanding --return with dummy values reveals a pattern that is wrong for all jobs.
	_, err = inv.returnPatterns(&jobValues{values: slices.Repeat([]string{"VALUE"}, max(len(o.sources), 9)), login: &inv.logins[0]})
	return err
}

// hostDir returns the link.Job.Dir for an expanded --wd.
func (inv *Invocation) hostDir(workDir string) string {
	switch workDir {
	case "":
		return "."
	case temporaryDir:
		return ""
	case ".": // the same path relative to the home directory, or else the same absolute path
		if home, err := os.UserHomeDir(); err == nil {
			if rel, err := filepath.Rel(home, inv.dir); err == nil && filepath.IsLocal(rel) {
				return rel
			}
		}
		return inv.dir
	}
	return workDir
}

// hostFrontend implements hosts.Frontend.
type hostFrontend struct{ inv *Invocation }

func (h hostFrontend) Plan() (link.Plan, error) { return h.inv.hostPlan, nil }

func (h hostFrontend) Launch(spec *runner.JobSpec, slot *pool.Slot, l *hosts.Launch) (err error) {
	inv := h.inv
	j := inv.valuesOn(slot.Name, spec.Input, slot.Number)
	l.Env = append(l.Env, "PARALLEL_SSHLOGIN="+j.login.Name, "PARALLEL_SSHHOST="+j.login.host)
	l.Remote = link.Job{Dir: inv.hostDir(inv.workDir.expand(j, verbatim)), ReturnsOnFailure: true, Cleanup: inv.opts.cleanup}
	if l.Remote.Return, err = inv.returnPatterns(j); err != nil {
		return err
	}

	for _, name := range expandNames(inv.transferFiles, j, verbatim) {
		f := hostFile(name)
		if _, err := os.Stat(name); err != nil {
			fmt.Fprintf(inv.Stderr, "%s%q is not transferred: %v\n", Prefix, name, errors.Unwrap(err))
			continue
		}
		if l.Remote.Dir == "" && !filepath.IsLocal(f.Name) {
			return fmt.Errorf("transfer %s: --wd ... needs a relative name; DIR/./NAME sends the file as NAME", name)
		}
		l.Files = append(l.Files, f)
	}

	_, l.Args = inv.shell.command(l.Line, false)
	l.Path, l.Remote.Fallback = inv.shell.namesOnHost()
	l.Args[0] = l.Path
	if inv.opts.nice != nil {
		script := fmt.Sprintf(`exec nice -n %d "$(command -v "$0" || echo "$1")" -c "$2"`, *inv.opts.nice)
		l.Path, l.Args = "sh", []string{"sh", "-c", script, l.Path, cmp.Or(l.Remote.Fallback, l.Path), l.Args[2]}
	}
	return nil
}

// expandNames returns the file names of a job. A template with a placeholder for all values, such as {}, yields one name
// for each of the job's values.
func expandNames(templates []word, j *jobValues, quote func(string) string) (names []string) {
	for _, w := range templates {
		names = append(names, pattern{repeatsContext: true}.expandWord(w, j, quote)...)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// hostFile returns a file with its name on a host, which is the part after "/./" if there is one.
func hostFile(source string) link.File {
	name := source
	if _, rest, ok := strings.Cut(source, "/./"); ok {
		name = "./" + rest
	}
	return link.File{Source: source, Name: filepath.Clean(name)}
}

// returnPatterns expands --return for a job. Wildcards in the job's values are literal.
func (inv *Invocation) returnPatterns(j *jobValues) (patterns []fileglob.Pattern, _ error) {
	for _, glob := range expandNames(inv.returns, j, fileglob.Escape) {
		p := fileglob.Pattern{Glob: filepath.Clean(glob)}
		if dir, rest, ok := strings.Cut(glob, "/./"); ok { // the reverse of hostFile
			dir, _ = fileglob.LiteralPrefix(dir + "/")
			p.Glob, p.Into = filepath.Clean("./"+rest), filepath.Clean(dir)
			if rel, err := filepath.Rel(inv.dir, dir); err == nil {
				p.Into = rel
			}
		} else if rel, err := filepath.Rel(fileglob.Escape(inv.dir), glob); err == nil {
			p.Base, p.Glob = inv.dir, rel
		}

		if _, err := filepath.Match(p.Glob, ""); err != nil {
			return nil, fmt.Errorf("--return %s: %w; write a literal [ as \\[", glob, err)
		}
		if !filepath.IsLocal(p.Glob) || p.Glob == "." || !filepath.IsLocal(cmp.Or(p.Into, ".")) {
			return nil, fmt.Errorf("--return %s: not below the current directory; run the command from a directory above that file", glob)
		}
		patterns = append(patterns, p)
	}
	return patterns, nil
}

// shouldPrecheckReturns reports whether every job's --return is checked before the first job starts. That is so if
// --return depends on the values, and all of them are on the command line.
func (inv *Invocation) shouldPrecheckReturns() bool {
	return len(inv.hosts) > 0 && slices.ContainsFunc(inv.returns, word.hasPlaceholder) &&
		!slices.ContainsFunc(inv.opts.sources, func(s source) bool { return s.path != "" })
}

// checkReturns refuses a job whose --return is invalid or names a file that hosts must not write.
func (inv *Invocation) checkReturns(r input.Record) error {
	if len(inv.hosts) == 0 {
		return nil
	}
	_, err := inv.returnPatterns(inv.valuesOn(inv.hosts[0].Name, r, 1))
	return err
}
