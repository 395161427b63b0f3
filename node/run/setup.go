package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/internal/exec/gpu"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/rules"
	"workmanager/node/run/shared"
	"workmanager/node/run/template"
)

// setup is a validated Config, with what follows from it before the run is opened.
type setup struct {
	Config
	commandVersion
	currentDir
	policy Policy
	front  frontend
	sink   Sink

	syntax        template.Syntax
	command       *template.Command
	isInputInArgs bool             // otherwise the input is the program's stdin
	environ       []string         // of the programs
	protected     []string         // files that no host may replace, in addition to With and Lists
	leftOut       map[string]bool  // the files below a directory of --with that the run itself writes
	results       *journal.Results // nil unless the run declares results and is recorded
	sums          sumCache
	doubts        doubts
	gaps          gaps

	// abort ends the run with an error.
	abort context.CancelCauseFunc
	// Tests replace the slots of this machine, and the node's API.
	localSlot Slot
	queue     shared.Queue
}

func newSetup(cfg Config) (*setup, error) {
	s := &setup{Config: cfg, syntax: template.Syntax{Markers: []string{cmp.Or(cfg.Placeholder, template.Default)}, Columns: cfg.Columns}}
	s.command, s.localSlot = s.syntax.Parse(cfg.Command), localSlot{s}
	s.TempDir = cmp.Or(s.TempDir, s.State)
	if err := s.chooseFrontend(); err != nil {
		return nil, err
	}
	if cfg.Halt.Percent > 0 && !cfg.Inputs.IsRepeatable() {
		return nil, errors.New("--halt with a percentage needs the number of inputs, which a stream does not have; save the list to a file, or give a number of jobs")
	}
	if cfg.Update && cfg.Out == "" && len(cfg.Return) == 0 {
		return nil, errors.New("--update needs the results of the jobs, to compare them with the inputs; add --out or --return")
	}
	if cfg.Conditions != (Conditions{}) && cfg.Hosts != nil {
		return nil, errors.New("--load and --memfree watch only this machine, so they are not supported with hosts")
	}
	if _, err := cfg.Conditions.measure(); err != nil {
		return nil, err
	}
	if err := jobs.CheckKind("flag", s.Kind); err != nil {
		return nil, err
	}
	dir, err := os.Getwd()
	if err == nil {
		s.workDir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil && !s.policy.TracksFiles { // the directory then only identifies the run
		s.workDir, err = os.Getenv("PWD"), nil
	}
	if err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	declaresResults := s.Out != "" || len(s.Return) > 0
	if declaresResults && s.State != "" && s.policy.TracksFiles {
		s.results = journal.OpenResults(s.State, s.workDir)
	}
	s.doubts.observer = s.Observer
	s.fingerprintCommand()
	return s, nil
}

// chooseFrontend is the only place that asks which command the run serves.
func (s *setup) chooseFrontend() error {
	if f := s.Frontend; f != nil {
		s.policy = f.Policy
		s.front = launcherFrontend{f}
		s.sink = f.Sink
		s.isInputInArgs, s.environ = true, f.Environ
		return nil
	}
	front, err := newCommandFrontend(s)
	s.policy = runPolicy(&s.Config)
	s.front = front
	s.sink = newTextSink(&s.Config)
	s.isInputInArgs, s.protected = s.command.NamesInput(), []string{front.path}
	s.environ = slices.DeleteFunc(os.Environ(), func(v string) bool {
		isPerSlot := len(s.GPUs) > 0 && strings.HasPrefix(v, gpu.Variable+"=")
		return isPerSlot || strings.HasPrefix(v, "WORKMANAGER_")
	})
	s.environ = exec.LimitThreads(s.environ, s.Threads)
	return err
}

// fail ends the run with err, and returns err.
func (s *setup) fail(err error) error {
	if err != nil {
		s.abort(err)
	}
	return err
}

// newTargets returns the output files of one pass over the inputs, or nil without Out.
func (s *setup) newTargets() *output.Targets {
	if s.Out == "" {
		return nil
	}
	targets := output.NewTargets(s.Out, s.syntax, s.workDir, slices.Concat(s.Lists, s.With))
	targets.AcceptsLink = func(name string) bool { return s.Update || hasMadeLink(s, name) }
	return targets
}

// jobs yields a job for each input. An error concerns the whole run, and ends the sequence.
func (s *setup) jobs(ctx context.Context, targets *output.Targets) iter.Seq2[*jobSpec, error] {
	return func(yield func(*jobSpec, error) bool) {
		seed, occurrences := maphash.MakeSeed(), map[uint64]int32{} // the names themselves would cost far more memory
		var only *jobSpec                                           // with a constant --out, held back until the inputs have ended
		for r, err := range s.Inputs.Records(ctx) {
			if err == nil && only != nil {
				err = fmt.Errorf("--out %s names the same file for both %q and %q; add a placeholder, as in --out '{.}.out'", s.Out, only.name, r.Name())
			}
			if err != nil {
				yield(nil, err)
				return
			}
			j := &jobSpec{Record: r, name: r.Name()}
			nameHash := maphash.String(seed, j.name)
			occurrences[nameHash]++
			j.occurrence = int(occurrences[nameHash])
			j.hash = jobHash(j.name, j.occurrence)
			j.invalid = s.front.expand(j, targets)
			if targets != nil && !targets.HasPlaceholder() {
				only = j
			} else if !yield(j, nil) {
				return
			}
		}
		if only != nil {
			yield(only, nil)
		}
	}
}

// checkInput returns the description of a job's input file, or why the file cannot be an input.
func (s *setup) checkInput(j *jobSpec) (os.FileInfo, error) {
	info, err := os.Stat(j.name)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case info.IsDir() && !s.isInputInArgs:
		return nil, fmt.Errorf("%s is a directory, which cannot be stdin; pass its name with {}, or list the files in it", j.name)
	case info.Mode().Type() == os.ModeNamedPipe: // readable only once, and may never have a writer
		return nil, fmt.Errorf("%s is a pipe; save its data to a file first", j.name)
	}
	return info, nil
}

// statInput returns the state of the file that a job's input names. It ignores the files that the run
// itself changes: the job's target, and directories that contain the working or state directory.
func (s *setup) statInput(j *jobSpec) journal.Stamp {
	if j.target != nil && j.target.Name == j.name {
		return journal.Stamp{}
	}
	stamp := journal.Stat(j.name)
	if !stamp.IsDir {
		return stamp
	}
	return s.statDirectory(j.name)
}

func (s *setup) statDirectory(name string) journal.Stamp {
	dir, err := filepath.Abs(name)
	if err != nil || !s.policy.TracksFiles || output.IsInside(dir, s.workDir) || output.IsInside(dir, s.State) {
		return journal.Stamp{Size: -1, IsDir: true}
	}
	return journal.StatTree(name)
}

// stampInput is statInput, with the hash of the content under --key. known is an earlier stamp, whose hash
// is used if the file is unchanged.
func (s *setup) stampInput(j *jobSpec, known journal.Stamp) (journal.Stamp, error) {
	now := s.statInput(j)
	hasContent := now.Exists() && now.Size >= 0
	if s.Key == "" || !hasContent {
		return now, nil
	}
	// The stamp of a large directory covers only a part of it. That will do for a line, which may name it by chance.
	isCovered := !now.IsDir || !j.IsFile
	if known.Sum != "" && known.HasSameMetadata(now) && isCovered {
		return known, nil
	}
	var err error
	now.Sum, err = journal.Sum(j.name)
	switch {
	case err == nil:
		return now, nil
	case j.IsFile:
		return now, fmt.Errorf("read the input: %w", err)
	}
	return journal.Stamp{}, nil // a line may name an unreadable file by chance
}

func (s *setup) tooLarge() error { return rules.OutputTooLarge(s.MaxOutput) }
