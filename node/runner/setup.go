package runner

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/internal/exec/gpu"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/template"
)

// setup is a validated Config and the values derived from it before the run is opened. It assembles the other parts of a
// run (assemble.go), and none of them refers to it.
type setup struct {
	cfg             *Config
	policy          *Policy
	dir             Dir
	command         *CommandLine
	version         *commandVersion
	front           frontend
	sink            Sink
	source          *jobSource
	resultWarnings  *resultWarnings
	missingRemotely missingRemotely
	results         *journal.Results // nil unless the run declares results and is recorded
	allResults      *journal.Results // like results, but also set if no results are declared, since the baseline is stored there

	protected []string // files that no host may replace, in addition to With and Lists
	abort     abortFunc
	localSlot Slot // tests replace it
}

func newSetup(cfg Config) (*setup, error) {
	cfg.TempDir = cmp.Or(cfg.TempDir, cfg.State)
	dir, dirErr := findCurrentDir()
	syntax := template.Syntax{Markers: []string{cmp.Or(cfg.Placeholder, template.Default)}, Columns: cfg.Columns}
	s := &setup{cfg: &cfg, dir: dir, resultWarnings: &resultWarnings{observer: cfg.Observer}}
	s.command = &CommandLine{syntax: syntax, Parsed: syntax.Parse(cfg.Command), kind: cfg.Kind, hash: hashCommand(&cfg, syntax)}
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
	if err := jobs.CheckKind("flag", s.cfg.Kind); err != nil {
		return nil, err
	}

	if dirErr != nil {
		if s.policy.TracksFiles {
			return nil, fmt.Errorf("find the current directory: %w", dirErr)
		}
		s.dir.Path = os.Getenv("PWD") // without TracksFiles, the path serves only to identify the run
	}

	if s.cfg.State != "" && s.policy.TracksFiles {
		s.allResults = journal.OpenResults(s.cfg.State, s.dir.Path)
	}
	if s.cfg.Out != "" || len(s.cfg.Return) > 0 {
		s.results = s.allResults
	}

	s.source = &jobSource{cfg: s.cfg, dir: s.dir, command: s.command, front: s.front, results: s.results}
	s.fingerprintCommand()
	return s, nil
}

// chooseFrontend is the only place that distinguishes between "run" and "parallel".
func (s *setup) chooseFrontend() error {
	if f := s.cfg.Frontend; f != nil {
		s.policy = &f.Policy
		s.front = launcherFrontend{f}
		s.sink = f.Sink
		s.command.IsInputInArgs = true
		s.localSlot = &localSlot{s.cfg, s.policy, f.Environ}
		return nil
	}

	front, err := newCommandFrontend(s.cfg, s.dir, s.command, s.resultWarnings)
	s.policy = new(runPolicy(s.cfg))
	s.front = front
	s.sink = newTextSink(s.cfg)
	s.command.IsInputInArgs = s.command.Parsed.NamesInput()
	s.protected = []string{front.path}

	environ := slices.DeleteFunc(os.Environ(), func(v string) bool {
		isPerSlot := len(s.cfg.GPUs) > 0 && strings.HasPrefix(v, gpu.Variable+"=")
		return isPerSlot || strings.HasPrefix(v, "WORKMANAGER_")
	})
	s.localSlot = &localSlot{s.cfg, s.policy, exec.LimitThreads(environ, s.cfg.Threads)}
	return err
}

// abortFunc ends the run with an error.
type abortFunc func(error)

// fail ends the run with err, and returns err.
func (abort abortFunc) fail(err error) error {
	if err != nil {
		abort(err)
	}
	return err
}
