package ec2_test

import (
	"testing"
	"time"
)

func TestHandlers_numberThatIsUsedAgainInheritsNothing(t *testing.T) {
	a := newApp(t, 1, neverStarts)
	a.queued = 5
	a.pass(10 * time.Minute)
	a.expect("blocked", 3, 0)

	a.deploy(works)
	a.program.Version = "1"
	if why := a.unfit(0); why != "" {
		t.Errorf("before the next decision, Unfit() = %q", why)
	}
	a.pass(10 * time.Second)
	if f := a.nodes[0].Fleet(a.now).Failures; len(f) > 0 {
		t.Errorf("failures: %+v", f)
	}
	a.expect("after the next decision", 4, 1)
}
