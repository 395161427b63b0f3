package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

// The types of steps. All clients store them in the same form, since any of them may run a job's next attempt.
const (
	stepJSON     = "json"
	stepBytes    = "bytes"
	stepFailed   = "failed"   // a savedFailure, or a try; see saveTry
	stepChildren = "children" // a list of savedChild
	stepRetry    = "retry"    // a list of the names whose outcomes are void, even if they were final

	// stepStarted has four meanings; see saveDeadline, saveInputHash, markFinal and markChildrenRetried.
	stepStarted = "started"
)

// tryPrefix begins the name of a try.
const tryPrefix = "try "

// maxHeldValue is the size of the largest saved value that stays in memory.
const maxHeldValue = 32 << 10

// stepChain is an attempt's copy of its job's saved steps. Its methods repeat their requests through any outage, for as
// long as the attempt lasts. It is safe for concurrent use.
type stepChain struct {
	client  *Client // if nil, the steps stay in memory
	log     *slog.Logger
	job     jobs.ID
	attempt context.Context

	mu       sync.Mutex // guards the rest; held during requests, because each step names its predecessor
	last     string     // the ID of the last step
	loadErr  error
	outcomes map[string]api.Step // nil until load
	started  map[string]api.Step // the first stepStarted of each name
	voided   map[string]bool     // the names that a stepRetry has listed since their last step
	final    map[string]bool     // the names whose failure a handler has acted on
	tries    map[string][]int    // the attempts in which each step has failed with a try left
}

// load reads the chain. Later calls return the result of the first.
func (c *stepChain) load() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.outcomes == nil {
		c.outcomes, c.started = map[string]api.Step{}, map[string]api.Step{}
		c.final, c.voided = map[string]bool{}, map[string]bool{}
		c.tries = map[string][]int{}
		c.loadErr = c.readOn()
	}
	return c.loadErr
}

// outcome returns the saved outcome of a name.
func (c *stepChain) outcome(name string) (_ api.Step, isSaved bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	step, isSaved := c.outcomes[name]
	return step, isSaved
}

// value returns a step's value, and downloads it if it is large.
func (c *stepChain) value(step api.Step) ([]byte, error) {
	if step.Value != nil || step.Bytes == 0 {
		return step.Value, nil
	}
	var value bytes.Buffer
	err := c.persist(func(ctx context.Context) error {
		value.Reset()
		return c.client.download(ctx, jobPath(c.job, "steps/"+step.ID), "the value of "+step.Name, jobs.Value{}, &value)
	})
	return value.Bytes(), err
}

// decode decodes a step's JSON value into v.
func (c *stepChain) decode(step api.Step, v any) error {
	text, err := c.value(step)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return Permanent(fmt.Errorf("%s: its value cannot be decoded: %w", step.Name, err))
	}
	return nil
}

// save stores a step unless its name has one, and returns the stored step. That is another attempt's if it came first.
func (c *stepChain) save(name, stepType string, value []byte) (api.Step, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	stored := c.outcomes
	if stepType == stepStarted {
		stored = c.started
	}

	for stored[name].Type == "" {
		if err := c.tryAppend(name, stepType, value); err != nil {
			return api.Step{}, err
		}
	}

	step := stored[name]
	if step.Bytes > maxHeldValue {
		stored[name] = api.Step{ID: step.ID, Name: name, Type: step.Type, Bytes: step.Bytes}
	}
	return step, nil
}

// saveDeadline stores the deadline of a wait in Unix seconds, unless it has one, and returns the stored deadline.
func (c *stepChain) saveDeadline(name string, deadline time.Time) (time.Time, error) {
	seconds := float64(deadline.UnixMilli()) / 1000
	step, err := c.save(name, stepStarted, strconv.AppendFloat(nil, seconds, 'f', -1, 64))
	if err == nil {
		err = c.decode(step, &seconds)
	}
	return time.UnixMilli(int64(seconds * 1000)), err
}

// saveInputHash stores the hash of a run's kind and inputs, and returns the key of its children. It fails if an earlier
// attempt has stored another hash.
func (c *stepChain) saveInputHash(name string, hash []byte) (key string, _ error) {
	step, err := c.save(name, stepStarted, hash)
	if err != nil {
		return "", err
	}

	saved, err := c.value(step)
	if err == nil && !bytes.Equal(saved, hash) {
		err = Permanent(fmt.Errorf("%s: the kind or inputs differ from an earlier attempt's; make them in a step", name))
	}
	return step.ID, err
}

// saveFailure stores a step's failure, as save does.
func (c *stepChain) saveFailure(name string, failure *savedFailure) (api.Step, error) {
	value, _ := jobs.Marshal(failure) // never fails
	return c.save(name, stepFailed, value)
}

// saveTry records a failure after which a step runs again. The error is in the name, which the job's page shows.
func (c *stepChain) saveTry(name string, attempt int, cause error) (err error) {
	shown := strings.ToValidUTF8(tryPrefix+bareName(name)+": "+cause.Error(), "\uFFFD")
	value, _ := jobs.Marshal([]any{name, attempt}) // never fails

	c.mu.Lock()
	defer c.mu.Unlock()
	for !slices.Contains(c.tries[name], attempt) && err == nil {
		err = c.tryAppend(jobs.Truncate(shown, jobs.MaxNameBytes), stepFailed, value)
	}
	return err
}

// countTries returns the number of attempts in which a step has failed. Its name may be random, so it also gets the tries
// of the unfinished steps that are not among the keys of called.
func (c *stepChain) countTries(name string, called map[string]bool) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	var attempts []int
	for other, tries := range c.tries {
		_, isCalled := called[other]
		_, isFinished := c.outcomes[other]
		isUnknown := !isCalled && !isFinished
		if other == name || isUnknown {
			attempts = append(attempts, tries...)
		}
	}

	slices.Sort(attempts)
	return len(slices.Compact(attempts))
}

// hasFailure reports whether a call that has returned an error has saved it.
func (c *stepChain) hasFailure(name string) bool {
	step, _ := c.outcome(name)
	return mayHaveFailed(step)
}

// isFinal reports whether a handler has acted on the failure with a name.
func (c *stepChain) isFinal(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.final[name]
}

// markFinal records that the handler acts on a saved failure, so that no attempt voids it.
func (c *stepChain) markFinal(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.final[name] {
		if !mayHaveFailed(c.outcomes[name]) { // another attempt has voided it, or saved a value first
			return Snooze(0)
		}
		if err := c.tryAppend(name, stepStarted, []byte("null")); err != nil {
			return err
		}
	}
	return nil
}

// void discards the failures that are not final, so that a later attempt repeats their calls. Of the runs, it discards only
// those in pending.
func (c *stepChain) void(pending map[string]pendingFailure) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var names []string
	for name, step := range c.outcomes {
		if _, isPending := pending[name]; isPending || step.Type == stepFailed {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	for {
		names = slices.DeleteFunc(names, func(name string) bool { return c.final[name] || !mayHaveFailed(c.outcomes[name]) })
		if len(names) == 0 {
			return nil
		}
		list, _ := jobs.Marshal(names) // never fails
		if err := c.tryAppend(stepRetry, stepRetry, list); err != nil {
			return err
		}
	}
}

// mayHaveFailed reports whether a step is a failure, or the outcome of a run.
func mayHaveFailed(step api.Step) bool { return step.Type == stepFailed || step.Type == stepChildren }

// isVoided reports whether a run's outcome has been discarded, and its failed children have not been retried since.
func (c *stepChain) isVoided(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.voided[name]
}

// markChildrenRetried records that the failed children of a voided run have been retried.
func (c *stepChain) markChildrenRetried(name string, hash []byte) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.voided[name] && err == nil {
		err = c.tryAppend(name, stepStarted, hash)
	}
	return err
}

// tryAppend stores a step after the last one. If another attempt has extended the chain, it reads the new steps instead.
// c.mu is held.
func (c *stepChain) tryAppend(name, stepType string, value []byte) error {
	step := api.Step{Name: name, Type: stepType, Bytes: int64(len(value)), Value: value}
	if c.client == nil {
		return c.apply(step)
	}

	r := request{method: http.MethodPost, path: jobPath(c.job, "steps"), query: pageQuery(c.last, 0), data: Bytes(value)}
	r.query.Set("name", name)
	r.query.Set("type", stepType)
	saved, err := c.fetch[api.Saved](r)
	if err == nil {
		step.ID = saved.ID
		return c.apply(step)
	}
	if jobs.CodeOf(err) != jobs.CodeConflict {
		return err
	}

	last := c.last
	if err := c.readOn(); err != nil || c.last != last {
		return err
	}
	return RetryAfter(fmt.Errorf("the node refuses %s, but has no other in its place", name), time.Second)
}

// readOn reads the steps that follow the last one. c.mu is held.
func (c *stepChain) readOn() error {
	for hasMore := c.client != nil; hasMore; {
		r := request{method: http.MethodGet, path: jobPath(c.job, "steps"), query: pageQuery(c.last, 0)}
		page, err := c.fetch[api.StepList](r)
		if err != nil {
			return err
		}
		if page.Ended {
			return errJobEnded
		}

		for _, step := range page.Steps {
			if err := c.apply(step); err != nil {
				return err
			}
		}
		hasMore = page.More
	}
	return nil
}

// apply adds the next step of the chain. c.mu is held.
func (c *stepChain) apply(step api.Step) error {
	c.last = step.ID
	delete(c.voided, step.Name)
	_, hasOutcome := c.outcomes[step.Name]
	_, hasStarted := c.started[step.Name]

	switch {
	case step.Type == stepRetry:
		var names []string
		err := c.decode(step, &names)
		for _, name := range names {
			delete(c.outcomes, name)
			delete(c.final, name)
			delete(c.tries, name)
			c.voided[name] = true
		}
		return err
	case strings.HasPrefix(step.Name, tryPrefix):
		var name string
		var attempt int
		err := c.decode(step, &[]any{&name, &attempt})
		c.tries[name] = append(c.tries[name], attempt)
		return err
	case step.Type == stepStarted:
		c.final[step.Name] = hasOutcome
		if !hasStarted {
			c.started[step.Name] = step
		}
	case !hasOutcome:
		c.outcomes[step.Name] = step
	}
	return nil
}

// fetch returns the decoded response to a request, which it repeats through any outage.
func (c *stepChain) fetch[T any](r request) (response T, _ error) {
	err := c.persist(func(ctx context.Context) (err error) {
		response, err = fetchJSON[T](ctx, c.client, r)
		return err
	})
	return response, err
}

// persist calls send until a node gives a final response, or the attempt has ended. A request may outlast the attempt a
// little, so that a step which has just been paid for still counts.
func (c *stepChain) persist(send func(context.Context) error) error {
	ctx, cancel := ctxtime.WithGrace(c.attempt, finalReportTimeout)
	defer cancel()

	for isFirst := true; ; isFirst = false {
		err := send(ctx)
		if !workloop.MayRecover(err) && !IsTemporary(err) && !errors.Is(err, ErrDamaged) {
			return err
		}
		if isFirst {
			c.log.Warn("cannot use the job's steps; will retry", "job", c.job, "err", err)
		}
		if ctxtime.Sleep(c.attempt, time.Second) != nil {
			return context.Cause(c.attempt)
		}
	}
}
