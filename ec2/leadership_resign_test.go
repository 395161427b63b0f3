package ec2_test

import (
	"testing"

	"workmanager/ec2/ec2test"
)

func TestResign_leavesTheLeadToALivePeer(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	a, b, tick := pairOf(w)
	tick(4)
	if !a.Fleet(w.now).Leader {
		t.Fatal("a does not lead")
	}

	a.Resign()
	w.wanted = 1
	tick(12)
	if a.Fleet(w.now).Leader || !b.Fleet(w.now).Leader {
		t.Error("b does not lead alone")
	}
	w.live(1, "with b as the leader")
}

func TestResign_stopsTheLaunchesOfASingleNode(t *testing.T) {
	w, s := oneNode(t)
	s.Resign()
	w.wanted = 1
	w.steps(4, s)

	w.live(0, "after the resignation")
	said(t, s, "no decision: this node is stopping")
}
