package parallel

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"workmanager/jobs"
)

// evaluator runs the Perl code of an invocation. A job's templates are expanded several times, so the
// evaluator keeps the results of each job until dropResults is called.
type evaluator struct {
	start func() (*perlProcess, error)
	warn  func(text string)
	// rowWidth is the number of values in an input row (see reader) if a job may get several rows, as with -n. It is 0
	// otherwise.
	rowWidth int
	// measuresLines is set if rows are grouped by the length of the command line. The code must then run during the
	// grouping too, since its results affect that length.
	measuresLines bool

	mu        sync.Mutex // guards the rest, and is held during a call to perl
	perl      *perlProcess
	results   map[int]map[resultKey]result // keyed by sequence number, or by 0 while a command's length is measured
	err       error                        // why no job from failedSeq on may start
	failedSeq int
	hasWarned bool
}

// resultKey identifies an evaluation within a job. Equal expressions share a result.
type resultKey struct {
	code, captures string
	index          int    // index of the value; filterIndex for a filter
	slot           int    // 0 if the code does not use the slot
	value          string // replaces index while a command's length is measured
}

const filterIndex = -1

// result is the outcome of an evaluation. isUnquoted is set if the code called uq(), and isSkipped if the job must not run.
type result struct {
	text                  string
	isUnquoted, isSkipped bool
}

// compile starts perl and checks the syntax of the expressions.
func (e *evaluator) compile(expressions []*expression) (err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.perl == nil {
		usedBy := "--filter"
		if len(expressions) > 0 {
			usedBy = expressions[0].text
		}
		if e.perl, err = e.start(); err != nil {
			return fmt.Errorf("%s: %w", usedBy, err)
		}
	}
	for _, x := range expressions {
		if _, err := e.perl.call(0, "compile", x.code); err != nil {
			return fmt.Errorf("%s: %w", x.text, err)
		}
	}
	return nil
}

func (e *evaluator) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.perl != nil {
		e.perl.close()
	}
}

// expand returns the result for the job's value at index i. The value is empty if the job has none.
func (x *expression) expand(j *jobValues, i int, quote func(string) string) string {
	value := ""
	if i < len(j.values) {
		value = j.values[i]
	}
	if j.expandsToCode {
		return x.describe(j)
	}
	key := resultKey{code: x.code, captures: strings.Join(x.captures, "\x00"), index: i}
	if strings.Contains(x.code, "slot") {
		key.slot = j.slot
	}
	r := result{text: value}
	if j.seq > 0 {
		r = x.lookUp(j, key, func() (result, error) { return x.evaluate(j, i, value) })
	} else if x.measuresLines {
		// This call only measures a command's length. An error is reported when the job itself is evaluated.
		r = x.lookUp(j, resultKey{code: x.code, captures: key.captures, value: value}, func() (result, error) {
			r, _ := x.evaluate(j, i, value)
			return r, nil
		})
	}
	isAbsent := r.text == "" && len(j.values) == 0 // a job without values (-N0) gets no empty word, as with {}
	if r.isUnquoted || isAbsent {
		return r.text
	}
	return quote(r.text)
}

// evaluate runs the code. The caller holds x.mu.
func (x *expression) evaluate(j *jobValues, i int, value string) (result, error) {
	if x.perl == nil { // the header has not been read
		return result{text: value}, nil
	}
	args := j.values
	if x.rowWidth > 0 { // as in GNU parallel, @arg ends with the row of the value
		args = args[:min(len(args), (i/x.rowWidth+1)*x.rowWidth)]
	}
	request := []string{
		"evaluate", x.code, strconv.Itoa(max(j.seq, 1)), strconv.Itoa(j.slot), strconv.Itoa(j.slotCount), strconv.Itoa(j.total),
		value, strconv.Itoa(len(x.captures)),
	}
	reply, err := x.perl.call(3, slices.Concat(request, x.captures, args)...)
	if err != nil {
		return result{text: value}, fmt.Errorf("%s failed for %q: %w", x.text, jobs.Clip(value), err)
	}
	return result{text: reply[0], isUnquoted: reply[1] != "", isSkipped: reply[2] != ""}, nil
}

// filter runs an expanded --filter, and marks the job as skipped unless the code is true. The values are
// part of the code, so an error may concern one job only. As in GNU parallel, that job is skipped.
func (e *evaluator) filter(j *jobValues, code string) {
	e.lookUp(j, resultKey{code: code, index: filterIndex}, func() (result, error) {
		reply, err := e.perl.call(1, "filter", code)
		if _, isInCode := errors.AsType[perlError](err); isInCode {
			if !e.hasWarned {
				e.warn(fmt.Sprintf("jobs are skipped if --filter fails, as it does for %q: %v", jobs.Clip(code), err))
			}
			e.hasWarned = true
			return result{isSkipped: true}, nil
		}
		if err != nil {
			return result{}, fmt.Errorf("--filter %q: %w", jobs.Clip(code), err)
		}
		return result{isSkipped: reply[0] == ""}, nil
	})
}

// lookUp returns a result of a job, and computes it on first use. It records a skip in j, and an error in e.
func (e *evaluator) lookUp(j *jobValues, key resultKey, compute func() (result, error)) result {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.err != nil && j.seq >= e.failedSeq {
		return result{}
	}
	r, ok := e.results[j.seq][key]
	if !ok {
		var err error
		if r, err = compute(); err != nil {
			e.err = err
			e.failedSeq = j.seq
			return r
		}
		if e.results[j.seq] == nil {
			e.results[j.seq] = map[resultKey]result{}
		}
		e.results[j.seq][key] = r
	}
	j.isSkipped = j.isSkipped || r.isSkipped
	return r
}

// dropResults drops the results of a job.
func (e *evaluator) dropResults(seq int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.results, seq)
}

// errorAt returns the error of the job with the given sequence number or of an earlier job, or nil.
func (e *evaluator) errorAt(seq int) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if seq < e.failedSeq {
		return nil
	}
	return e.err
}

// finalError returns the error, if any, once all jobs before the failed one have ended.
func (e *evaluator) finalError() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.err == nil {
		return nil
	}
	for seq := range e.results {
		if seq < e.failedSeq {
			return nil
		}
	}
	return e.err
}
