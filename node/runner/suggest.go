package runner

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
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/output"
)

const (
	// maxInspectedFailures bounds the failures whose stderr a run searches for names of local files. Only the last inspectedBytes
	// of each stderr are searched.
	maxInspectedFailures = 20
	inspectedBytes       = 4 << 10
)

// Suggester suggests --with, once, if the stderr of a job that has failed on another machine names local
// files that were not sent.
type Suggester struct {
	observer  Observer
	inspected atomic.Int64
	notice    sync.Once
}

// FailureElsewhere is a failed attempt on a worker or a host.
type FailureElsewhere struct {
	Machine  string
	Machines string // "workers" or "hosts"
	Reason   string
	Stderr   []byte
	Sent     []string // the files and directories that the machine has
}

func (s *Suggester) Suggest(j *JobSpec, f FailureElsewhere) {
	if s.inspected.Add(1) > maxInspectedFailures {
		return
	}

	dirs := []string{"."}
	for _, name := range f.Sent { // modules are found next to a script
		dirs = append(dirs, filepath.Dir(name))
	}

	reason, _, _ := strings.Cut(f.Reason, "; absolute paths") // cut off our own hint, so its words are not taken for file names
	text := string(f.Stderr[max(0, len(f.Stderr)-inspectedBytes):]) + "\n" + reason
	names := slices.DeleteFunc(localFilesIn(text, slices.Compact(dirs)), func(name string) bool {
		return name == PathOf(j.Name) || name == PathOf(j.OutputName()) ||
			slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool { return p.Matches(name) }) ||
			slices.ContainsFunc(f.Sent, func(path string) bool { return output.IsInside(path, name) })
	})
	if len(names) == 0 {
		return
	}

	s.notice.Do(func() {
		s.observer.Notice(fmt.Sprintf("%s failed on %s, and its stderr names %s, which %s do not have; add --with %s",
			j.Name, f.Machine, display.List(names), f.Machines, strings.Join(quoteAll(names), " --with ")))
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
	// jobDir matches a job's working directory on a worker or host, at the start of a path.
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
				file, err := StatFile(path)
				if err == nil && CheckPortable(path) == nil && !slices.Contains(found, file.Path) {
					found = append(found, file.Path)
				}
			}
		}
	}

	return found
}
