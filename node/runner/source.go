package runner

import (
	"context"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"
	"sync"

	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
)

// jobSource turns the inputs of a run into jobs.
type jobSource struct {
	cfg     *Config
	dir     Dir
	command *CommandLine
	front   frontend
	results *journal.Results // may be nil
}

// jobs yields a job for each input. An error concerns the whole run, and ends the sequence.
func (s *jobSource) jobs(ctx context.Context, targets *output.Targets) iter.Seq2[*JobSpec, error] {
	return s.jobsOf(ctx, s.cfg.Inputs, targets)
}

// jobsOf is like jobs, for other inputs than the run's.
func (s *jobSource) jobsOf(ctx context.Context, inputs input.Source, targets *output.Targets) iter.Seq2[*JobSpec, error] {
	return func(yield func(*JobSpec, error) bool) {
		seed, occurrences := maphash.MakeSeed(), map[uint64]int32{} // keyed by hash: the names would cost far more memory
		// If --out has no placeholder, only one job is allowed. It is held back until the inputs have ended.
		var only *JobSpec
		for r, err := range inputs.Records(ctx) {
			if err == nil && only != nil {
				err = fmt.Errorf("--out %s names the same file for both %q and %q; add a placeholder, as in --out '{.}.out'", s.cfg.Out, only.Name, r.Name())
			}
			if err != nil {
				yield(nil, err)
				return
			}
			j := &JobSpec{Input: r, Name: r.Name()}
			nameHash := maphash.String(seed, j.Name)
			occurrences[nameHash]++
			j.occurrence = int(occurrences[nameHash])
			j.Hash = jobHash(j.Name, j.occurrence)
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

// newTargets returns the output files of one pass over the inputs, or nil without Out.
func (s *jobSource) newTargets() *output.Targets {
	if s.cfg.Out == "" {
		return nil
	}
	targets := output.NewTargets(s.cfg.Out, s.command.syntax, s.dir.Path, slices.Concat(s.cfg.Lists, s.cfg.With))
	targets.AcceptsLink = func(name string) bool { return s.cfg.Update || s.hasMadeLink(name) }
	return targets
}

// hasMadeLink reports whether a record shows that the program itself created the named target. It is called for a target
// that is a link to the job's input.
func (s *jobSource) hasMadeLink(name string) bool {
	if s.results == nil {
		return false
	}
	name = s.dir.resultName(name)
	a := s.results.LastOfFile(name)
	return a != nil && a.Author.Command == s.command.hash && !isStdout(a, name)
}

// listJobs returns the function for resultTracker.listedJobs. That function reads the inputs on its first call.
func (s *jobSource) listJobs(ctx context.Context) func() map[journal.Hash]bool {
	isRepeatable := s.cfg.Inputs.IsRepeatable()
	return sync.OnceValue(func() map[journal.Hash]bool {
		if !isRepeatable {
			return nil
		}
		listed := map[journal.Hash]bool{}
		for j, err := range s.jobs(ctx, nil) {
			if err == nil { // engine.feed gets the same errors and reports them
				listed[j.Hash] = true
			}
		}
		return listed
	})
}
