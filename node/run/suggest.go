package run

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/output"
)

const (
	// maxInspected bounds the failures whose stderr a run searches for local files, and
	// inspectedBytes the end of each stderr.
	maxInspected   = 20
	inspectedBytes = 4 << 10
)

// suggestWith suggests --with, which uploads files for workers, if the stderr of a job that failed on a
// worker names local files that were not uploaded (attached). The notice appears once.
func (e *engine) suggestWith(ctx context.Context, j *job) {
	t := j.status.Task
	if t == nil || j.failure != nil || len(t.Tries) <= j.seenTries {
		return
	}
	i := slices.IndexFunc(t.Tries[j.seenTries:], func(try jobs.Try) bool { return try.Error != "" && !try.Lost && try.Worker != e.Worker })
	if i < 0 || e.inspected.Add(1) > maxInspected {
		return
	}
	try := t.Tries[j.seenTries+i]
	stderr, _ := e.queue.Stderr(ctx, j.status.ID) // the reason has the most important line
	var sent []string
	for _, f := range e.attachments.files {
		sent = append(sent, f.Path)
	}
	e.suggestFiles(j, try.Worker, stderr, try.Error, sent)
}

// suggestWithForHost is suggestWith for a job that has just failed on a host.
func (e *engine) suggestWithForHost(j *job, f *agent.Failure) {
	if e.Frontend != nil || j.slot.host == nil || j.slot.host.IsShared || e.inspected.Add(1) > maxInspected {
		return
	}
	var sent []string
	for _, f := range e.transfers.plan.Files {
		sent = append(sent, f.Name)
	}
	e.suggestFiles(j, j.slot.name, jobs.DecodeLog(f.Stderr).Joined(), f.Reason, sent)
}

// suggestFiles gives the notice for a failure on a machine that has the files and directories in sent.
func (e *engine) suggestFiles(j *job, machine string, stderr []byte, reason string, sent []string) {
	dirs := []string{"."}
	for _, name := range sent { // modules are found next to a script
		dirs = append(dirs, filepath.Dir(name))
	}
	names := localFilesIn(string(stderr[max(0, len(stderr)-inspectedBytes):])+"\n"+reason, slices.Compact(dirs))
	names = slices.DeleteFunc(names, func(name string) bool {
		return name == attachedPath(j.name) || j.target != nil && name == attachedPath(j.target.Name) ||
			slices.ContainsFunc(j.returns, func(p link.Pattern) bool { return p.Matches(name) }) ||
			slices.ContainsFunc(sent, func(path string) bool { return output.IsInside(path, name) })
	})
	if len(names) > 0 {
		e.withNotice.Do(func() {
			e.Observer.Notice(fmt.Sprintf("%s failed on %s, and its stderr names %s, which %s do not have; add --with %s",
				j.name, machine, ListText(names), map[bool]string{true: "workers", false: "hosts"}[e.hosts == nil], strings.Join(quoteAll(names), " --with ")))
		})
	}
}

func quoteAll(names []string) (quoted []string) {
	for _, name := range names {
		if strings.ContainsAny(name, " $&*?!#~|\\{}") {
			name = "'" + name + "'" // localFilesIn returns no quotes
		}
		quoted = append(quoted, name)
	}
	return quoted
}

// localFilesIn returns the files below the current directory named in a program's stderr. A "not
// found" line may name a module instead, in any of dirs.
func localFilesIn(stderr string, dirs []string) (found []string) {
	missing := regexp.MustCompile(`(?i)no such|not found|no module|cannot|can't|could not|couldn't|unable|not exist|missing`)
	word := regexp.MustCompile("[^\\s'\"`‘’“”:;,()<>=\\[\\]]+")
	quoted := regexp.MustCompile(`'[^'"]+'|"[^'"]+"`)
	jobDir := regexp.MustCompile(`^.*/(?:workmanager-job|workmanager-worker-\d+/slot)-\d+/`)
	for line := range strings.Lines(stderr) {
		isMissing := missing.MatchString(line)
		for _, name := range slices.Concat(word.FindAllString(line, -1), quoted.FindAllString(line, -1)) {
			name = strings.TrimRight(jobDir.ReplaceAllString(strings.Trim(name, `'"`), ""), ".")
			var paths []string
			if isMissing || strings.ContainsAny(name, "./") {
				paths = append(paths, name)
			}
			if isMissing && strings.Contains(line, name+"'") || isMissing && strings.ContainsAny(name, "./") || strings.Contains(line, "LoadError") {
				module := strings.ReplaceAll(name, ".", "/")
				for _, dir := range dirs {
					for _, file := range []string{name, module + ".py", name + ".js", name + ".rb", name + ".lua", "lib/" + name} {
						paths = append(paths, filepath.Join(dir, file))
					}
					if _, err := os.Stat(filepath.Join(dir, module, "__init__.py")); err == nil {
						sources, _ := filepath.Glob(filepath.Join(dir, module, "*.py")) // a bad pattern matches nothing
						paths = append(paths, sources...)
					}
				}
			}
			for _, path := range paths {
				if _, err := statAttachment(path); err == nil && checkPortable(path) == nil && !slices.Contains(found, attachedPath(path)) {
					found = append(found, attachedPath(path))
				}
			}
		}
	}
	return found
}
