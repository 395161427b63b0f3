package hashjobs

import "testing"

// The floor of an empty node would fail the open jobs of a restored node that joins it.
func TestExpire_emptyLoneNodeGetsNoFloor(t *testing.T) {
	a := newQueueWithClock(t)
	if err := a.Expire(t.Context()); err != nil {
		t.Fatal(err)
	}
	if floor, _ := a.store.JobTable.Floor(); !floor.IsZero() {
		t.Errorf("the floor is %v, want none", floor)
	}
}
