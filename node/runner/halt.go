package runner

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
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
	OnDone    Outcome = "done" // any job that has succeeded or failed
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
		h.Count, _ = strconv.Atoi(m[3]) // either m[3] or m[4] is empty, and parses as 0
		h.Percent, _ = strconv.ParseFloat(m[4], 64)
		isPercentage := h.Percent > 0 && h.Percent <= 100
		if h.Count > 0 || isPercentage {
			return h, nil
		}
	}
	return Halt{}, fmt.Errorf("invalid --halt %q; give now or soon, then fail, success or done with a number or a percentage, as in soon,fail=1 or now,fail=10%%", text)
}

// Threshold returns how many jobs must have the outcome h.On to halt the run, or 0 if the run never halts. total is the
// number of jobs in the run.
func (h Halt) Threshold(total int) int {
	if h.Percent > 0 {
		return max(int(math.Ceil(h.Percent*float64(total)/100)), 1)
	}
	return h.Count
}

// counts reports whether a job's outcome counts towards the halt.
func (h Halt) counts(hasSucceeded bool) bool {
	return h.On == OnDone || hasSucceeded == (h.On == OnSuccess)
}
