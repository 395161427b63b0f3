package ec2_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

// unlistableCloud fails to list instances while err is set.
type unlistableCloud struct {
	ec2.Cloud
	err error
}

func (c *unlistableCloud) Instances(context.Context) ([]ec2.Instance, error) { return nil, c.err }

func TestScheduler_isPausedAfterFiveMinutesWithoutAList(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	cloud := &unlistableCloud{Cloud: w.cloud.Cloud("1")}
	s := w.scheduler("a", ec2test.Config(), ec2.Deps{Cloud: cloud})
	denied := errors.New("UnauthorizedOperation")

	for i, phase := range []struct {
		err      error
		steps    int // of 10 s
		isPaused bool
	}{{nil, 1, false}, {denied, 30, false}, {denied, 1, true}, {nil, 1, false}, {denied, 30, false}} {
		cloud.err = phase.err
		w.steps(phase.steps, s)
		got := s.Fleet(w.now).Paused
		if (got != "") != phase.isPaused || got != "" && !strings.Contains(got, denied.Error()) {
			t.Errorf("phase %d: got the pause %q, want paused: %t", i, got, phase.isPaused)
		}
	}
}
