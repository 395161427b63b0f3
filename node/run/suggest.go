package run

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"workmanager/node/internal/display"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/output"
	"workmanager/node/run/shared"
)

const (
	// maxInspected bounds the failures whose stderr a run searches for local files, and
	// inspectedBytes the end of each stderr.
	maxInspected   = 20
	inspectedBytes = 4 << 10
)

// suggester suggests --with, once, if the stderr of a job that has failed on another machine names local
// files that were not sent.
type suggester struct {
	observer  Observer
	inspected atomic.Int64
	notice    sync.Once
}

// failureElsewhere is a failed attempt on a worker or a host.
type failureElsewhere struct {
	machine  string
	machines string // "workers" or "hosts"
	reason   string
	stderr   []byte
	sent     []string // the files and directories that the machine has
}

func (s *suggester) suggest(j *jobSpec, f failureElsewhere) {
	if s.inspected.Add(1) > maxInspected {
		return
	}
	dirs := []string{"."}
	for _, name := range f.sent { // modules are found next to a script
		dirs = append(dirs, filepath.Dir(name))
	}
	reason, _, _ := strings.Cut(f.reason, "; absolute paths") // the words of that hint are not names
	text := string(f.stderr[max(0, len(f.stderr)-inspectedBytes):]) + "\n" + reason
	names := slices.DeleteFunc(localFilesIn(text, slices.Compact(dirs)), func(name string) bool {
		return name == shared.PathOf(j.name) || name == shared.PathOf(j.outputName()) ||
			slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool { return p.Matches(name) }) ||
			slices.ContainsFunc(f.sent, func(path string) bool { return output.IsInside(path, name) })
	})
	if len(names) == 0 {
		return
	}
	s.notice.Do(func() {
		s.observer.Notice(fmt.Sprintf("%s failed on %s, and its stderr names %s, which %s do not have; add --with %s",
			j.name, f.machine, display.List(names), f.machines, strings.Join(quoteAll(names), " --with ")))
	})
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
	jobDir := regexp.MustCompile(`^.*/(?:workmanager-job-\d+|slot-\d+(?:/_/_/_/job)?)/`)
	for line := range strings.Lines(stderr) {
		isMissing := missing.MatchString(line)
		for _, name := range slices.Concat(word.FindAllString(line, -1), quoted.FindAllString(line, -1)) {
			name = strings.TrimRight(jobDir.ReplaceAllString(strings.Trim(name, `'"`), ""), ".")
			var paths []string
			if isMissing || strings.ContainsAny(name, "./") {
				paths = append(paths, name)
			}
			looksLikeModule := strings.Contains(line, name+"'") || strings.ContainsAny(name, "./")
			isMissingModule := isMissing && looksLikeModule
			if isMissingModule || strings.Contains(line, "LoadError") {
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
				file, err := shared.StatFile(path)
				if err == nil && shared.CheckPortable(path) == nil && !slices.Contains(found, file.Path) {
					found = append(found, file.Path)
				}
			}
		}
	}
	return found
}
