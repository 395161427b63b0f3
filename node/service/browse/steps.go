package browse

import (
	"context"
	"crypto/sha512"
	"encoding/json"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/rights"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

const (
	// maxShownSteps bounds the steps in a job's details, and maxShownFailures the final failures.
	maxShownSteps    = 100
	maxShownFailures = 10
	// valueHeadBytes is how much of a value is read for its preview. An error of that size is decoded.
	valueHeadBytes = 4 << 10
)

// nullSum is the hash of the value of a wait that had no answer, and of the mark of a final failure. The hash of a
// step outlasts its value.
var nullSum = sha512.Sum512([]byte("null"))

// mayReadSteps reports whether the caller owns a job or is an operator.
func mayReadSteps(ctx context.Context, v *jobs.View) bool {
	caller := rights.OwnerOf(ctx)
	return caller == "" || caller == v.Owner
}

// addSteps adds a job's latest steps, its final failures and the totals of its children to d.
func (b *Browser) addSteps(ctx context.Context, v *jobs.View, d *api.JobDetails) (err error) {
	if !mayReadSteps(ctx, v) {
		return nil
	}
	if d.Steps, d.StepCount, err = b.StepsBefore(ctx, v, jobs.ID{}); err != nil {
		return err
	}
	if v.Rank == jobs.Failed && d.StepCount > 0 {
		if d.FinalFailures, err = b.finalFailures(ctx, v.ID); err != nil {
			return err
		}
	}

	counts, err := b.Store.Steps.CountChildren(ctx, v.ID)
	d.Children = api.ChildTotals{Open: counts[jobs.Open], Completed: counts[jobs.Completed], Failed: counts[jobs.Failed], Cancelled: counts[jobs.Cancelled]}
	return err
}

// StepsBefore describes the last steps that precede the step before, or a job's latest steps for the zero ID. count
// includes the earlier ones. A caller who may not read the job's steps gets none.
func (b *Browser) StepsBefore(ctx context.Context, v *jobs.View, before jobs.ID) (events []api.StepEvent, count int, _ error) {
	if !mayReadSteps(ctx, v) {
		return nil, 0, nil
	}
	steps, err := b.Store.Steps.Latest(ctx, v.ID, before, maxShownSteps)
	if err != nil {
		return nil, 0, err
	}

	for _, step := range steps {
		sum, head, err := b.Store.Steps.ValueHead(ctx, step.ID, valueHeadBytes)
		if err != nil {
			return nil, 0, err
		}
		events = append(events, describeStep(&step, sum == nullSum, head))
		count = jobs.StepPosition(step.ID)
	}
	return events, count, nil
}

// finalFailures returns the names of a job's first calls whose failure is final, and has not been redone since.
func (b *Browser) finalFailures(ctx context.Context, id jobs.ID) (names []string, _ error) {
	steps, err := b.Store.Steps.Latest(ctx, id, jobs.ID{}, jobs.MaxSteps)
	if err != nil {
		return nil, err
	}

	last := map[string]jobs.ID{} // by name, the last step that concerns it
	for _, step := range steps {
		last[step.Name] = step.ID
		if step.Type != "retry" {
			continue
		}

		_, list, err := b.Store.Steps.ValueHead(ctx, step.ID, blobstore.MediumBytes)
		if err != nil {
			return nil, err
		}
		var voided []string
		_ = json.Unmarshal(list, &voided) // a list that is cut off or deleted counts as empty
		for _, name := range voided {
			last[name] = step.ID
		}
	}

	for _, step := range steps {
		_, name := splitCall(&step)
		if marksFinal(&step) && last[step.Name] == step.ID && len(names) < maxShownFailures && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// splitCall returns the word that our clients store before a call's name, and that name. For other clients, call is "".
func splitCall(step *jobs.Step) (call, name string) {
	call, name, _ = strings.Cut(step.Name, " ")
	switch call {
	case "step", "run", "wait", "try":
		return call, name
	}
	return "", step.Name
}

// marksFinal reports whether a step makes the failure of a call final.
func marksFinal(step *jobs.Step) bool {
	call, _ := splitCall(step)
	return step.Type == "started" && call != "wait" && step.Bytes == int64(len("null"))
}

// describeStep returns what a stored step means. head is the start of its value, or nil if that is not stored.
// A run or a wait is stored twice: when it begins, and when it ends.
func describeStep(step *jobs.Step, isNull bool, head []byte) api.StepEvent {
	call, name := splitCall(step)
	e := api.StepEvent{ID: step.ID.String(), Name: name, At: step.At}
	addValue := func(event, text string) {
		if step.Type != "bytes" { // JSON is text, whatever its strings hold
			text = strings.ReplaceAll(display.Printable(text), "\uFFFD", "?")
		}
		e.Event, e.Preview = event, previewOf(text)
		e.Bytes = step.Bytes
		e.Deleted = head == nil && step.Bytes > 0
	}

	switch {
	case step.Type == "retry":
		e.Name = ""
		addValue("failures marked for a retry", string(head))
	case step.Type == "failed" && call == "try":
		e.Event = "failed try, repeated"
		e.Name, e.Preview = splitTry(name, head)
	case step.Type == "failed":
		addValue("failed", errorIn(head))
	case step.Type == "children":
		e.Event = "children ended"
	case marksFinal(step):
		e.Event = "failure became final"
	case step.Type == "started" && call == "run":
		e.Event = "children started"
	case step.Type == "started":
		e.Event = "wait began"
	case call == "wait" && isNull:
		e.Event = "deadline passed"
	case call == "wait":
		addValue("answered", string(head))
	default:
		addValue("saved", string(head))
	}
	return e
}

// splitTry splits the "STEP: ERROR" of a failed try. STEP may have a colon too, so it is taken from the value, which is
// ["step STEP", ATTEMPT], while that is stored.
func splitTry(text string, value []byte) (step, failure string) {
	var fields [1]string
	if json.Unmarshal(value, &fields) == nil {
		step = strings.TrimPrefix(fields[0], "step ")
		if failure, ok := strings.CutPrefix(text, step+": "); ok {
			return step, failure
		}
	}
	step, failure, _ = strings.Cut(text, ": ")
	return step, failure
}

// errorIn returns the error in the value of a failed step, or the value itself if it has another form or is cut off.
func errorIn(value []byte) string {
	var saved struct{ Error *string }
	if json.Unmarshal(value, &saved) != nil || saved.Error == nil {
		return string(value)
	}
	return *saved.Error
}
