package programjobs

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"regexp"
	"slices"
	"strings"

	"workmanager/jobs"
)

// Redo voids the saved failures of a job's steps and runs whose names match pattern, even those that the handler has
// acted on. The caller then retries the job. Redo is safe to repeat, and never voids a saved value.
func (s *Steps) Redo(ctx context.Context, id jobs.ID, pattern string) error {
	parent, err := s.Parent(ctx, id)
	if err != nil {
		return err
	}
	link, err := s.redoLink(ctx, &parent, pattern)
	if err != nil || link == nil {
		return err
	}

	_, err = s.Save(ctx, &parent, link, bytes.NewReader(link.Value), int64(len(link.Value)))
	return err
}

// CheckRedo returns the error with which Redo would refuse a job that the caller may see.
func (s *Steps) CheckRedo(ctx context.Context, parent *jobs.Job, pattern string) error {
	_, err := s.redoLink(ctx, parent, pattern)
	return err
}

// redoLink returns the step that voids the matching failures, or nil if none is needed.
func (s *Steps) redoLink(ctx context.Context, parent *jobs.Job, pattern string) (*jobs.Step, error) {
	if parent.IsFinal() { // the retry reports that
		return nil, nil
	}
	chain, err := s.readChain(ctx, parent)
	if err != nil {
		return nil, err
	}

	var names []string
	last := 0 // the index of the last failure
	for _, i := range latestOutcomes(chain, pattern) {
		isFailure, err := s.isFailure(ctx, parent, &chain[i])
		if err != nil {
			return nil, err
		}
		if isFailure {
			names = append(names, chain[i].Name)
			last = i
		}
	}

	value, _ := jobs.Marshal(names) // never fails
	isRepeat := slices.ContainsFunc(chain[last:], func(step jobs.Step) bool {
		return step.Type == "retry" && bytes.Equal(step.Value, value)
	})
	hasFailed := parent.Rank == jobs.Failed
	switch {
	case len(names) == 0 && hasFailed:
		return nil, jobs.Errorf(jobs.CodeConflict, "job %s has no failed step %q; 'workmanager job get' lists its steps", parent.ID, pattern)
	case len(names) == 0, isRepeat:
		return nil, nil
	case !hasFailed:
		return nil, jobs.Errorf(jobs.CodeNotFailed, "job %s has not failed, so no step can be redone: it is queued or leased", parent.ID)
	}
	return &jobs.Step{After: chain[len(chain)-1].ID, Name: "retry", Type: "retry", Value: value}, nil
}

// readChain returns a job's whole chain. It keeps only the values of the steps that void failures.
func (s *Steps) readChain(ctx context.Context, parent *jobs.Job) (chain []jobs.Step, _ error) {
	var after jobs.ID
	for {
		page, more, err := s.Read(ctx, parent, after)
		if err != nil {
			return nil, err
		}
		for _, step := range page {
			if step.Type != "retry" {
				step.Value = nil
			}
			chain = append(chain, step)
			after = step.ID
		}
		if !more {
			return chain, nil
		}
	}
}

// latestOutcomes returns the sorted indexes of the last outcome of each step and run whose name matches pattern. Our
// clients store that name after the word "step" or "run". In the pattern, * matches any text.
func latestOutcomes(chain []jobs.Step, pattern string) (indexes []int) {
	names := strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*")
	matcher := regexp.MustCompile(`^(?s)(step|run) ` + names + `$`)

	seen := map[string]bool{}
	for i, step := range slices.Backward(chain) {
		if step.Type != "started" && !seen[step.Name] && matcher.MatchString(step.Name) {
			seen[step.Name] = true
			indexes = append(indexes, i)
		}
	}
	slices.Reverse(indexes)
	return indexes
}

// isFailure reports whether an outcome is a failed step, or a run with a child that did not complete.
func (s *Steps) isFailure(ctx context.Context, parent *jobs.Job, outcome *jobs.Step) (bool, error) {
	if outcome.Type != "children" {
		return outcome.Type == "failed", nil
	}
	f, err := s.OpenValue(ctx, parent, outcome.ID)
	if err != nil {
		return false, err
	}
	defer f.Body.Close() //nolint:errcheck // read-only

	type child struct {
		State jobs.State `json:"state"`
	}
	var children []child
	if err := json.UnmarshalRead(f.Body, &children); err != nil {
		return false, jobs.Errorf(jobs.CodeConflict, "job %s: cannot decode the outcome of %q: %v", parent.ID, outcome.Name, err)
	}
	return slices.ContainsFunc(children, func(c child) bool { return c.State != jobs.StateCompleted }), nil
}
