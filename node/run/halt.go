package run

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Halt is a condition under which a run ends early. The zero value never halts.
type Halt struct {
	Now bool // stop the running programs instead of waiting
	On  Outcome
	// Count is the number of jobs with the outcome, or 0 if Percent is set.
	Count   int
	Percent float64
}

// Outcome selects which jobs count towards a Halt.
type Outcome string

const (
	OnFail    Outcome = "fail"
	OnSuccess Outcome = "success"
	OnDone    Outcome = "done" // both of the others
)

// ParseHalt parses the value of --halt, such as "soon,fail=1" or "now,success=10%".
func ParseHalt(text string) (Halt, error) {
	spec := strings.ToLower(strings.TrimSpace(text))
	if long, ok := map[string]string{"0": "never", "1": "soon,fail=1", "2": "now,fail=1", "-1": "soon,success=1", "-2": "now,success=1"}[spec]; ok {
		spec = long
	} else if strings.HasSuffix(spec, "%") && !strings.Contains(spec, ",") {
		spec = "soon,fail=" + spec
	}
	if spec == "never" {
		return Halt{}, nil
	}
	if m := regexp.MustCompile(`^(now|soon), *(fail|success|done)=(?:(\d{1,9})|(\d+\.?\d*)%)$`).FindStringSubmatch(spec); m != nil {
		h := Halt{Now: m[1] == "now", On: Outcome(m[2])}
		h.Count, _ = strconv.Atoi(m[3]) // one of the two is empty
		h.Percent, _ = strconv.ParseFloat(m[4], 64)
		if h.Count > 0 || h.Percent > 0 && h.Percent <= 100 {
			return h, nil
		}
	}
	return Halt{}, fmt.Errorf("invalid --halt %q; give now or soon, then fail, success or done with a number or a percentage, as in soon,fail=1 or now,fail=10%%", text)
}

// Threshold returns the number of jobs that halt a run of total jobs, or 0 if the run never halts.
func (h Halt) Threshold(total int) int {
	if h.Percent > 0 {
		return max(int(math.Ceil(h.Percent*float64(total)/100)), 1)
	}
	return h.Count
}

// errHalted is the error of the jobs not started or not finished because of a Halt.
var errHalted = errors.New("the run was halted")

// startGate spaces the starts of programs (--delay), and ends the starts when the Halt condition is met.
type startGate struct {
	*engine
	threshold int
	closed    <-chan struct{} // closed when no more jobs may start
	close     context.CancelCauseFunc

	mu        sync.Mutex // guards the rest
	matched   int
	nextStart time.Time
}

func newStartGate(e *engine, closed <-chan struct{}, close context.CancelCauseFunc) *startGate {
	return &startGate{engine: e, threshold: e.Halt.Threshold(e.total), closed: closed, close: close}
}

// wait returns when Config.Delay has passed since the previous start.
func (g *startGate) wait(ctx context.Context) {
	if g.Delay <= 0 {
		return
	}
	g.mu.Lock()
	remaining := max(time.Until(g.nextStart), 0)
	g.nextStart = time.Now().Add(remaining + g.Delay)
	g.mu.Unlock()
	g.sleep(ctx, remaining)
}

// sleep waits for d, unless ctx is done or the gate closes first.
func (g *startGate) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-g.closed:
	case <-ctx.Done():
	}
}

func (g *startGate) isClosed() bool {
	select {
	case <-g.closed:
		return true
	default:
		return false
	}
}

// countOutcome counts the outcome of a job once, and halts the run at the threshold.
func (g *startGate) countOutcome(j *job, hasSucceeded bool) {
	if g.threshold == 0 || j.isCounted {
		return
	}
	j.isCounted = true
	if g.Halt.On != OnDone && hasSucceeded != (g.Halt.On == OnSuccess) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.matched++; g.matched == g.threshold {
		g.monitor.halt(g.Halt.Now, j.status.ID)
		g.close(errHalted)
	}
}
