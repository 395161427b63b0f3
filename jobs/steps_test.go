package jobs

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestParentIn_findsOnlyTheActionsOwnParent(t *testing.T) {
	parent := KeyID("", "", "parent")
	suffix := string(ParentSuffix(parent))
	for _, c := range []struct {
		action Action
		want   ID
	}{
		{Action{Kind: "k", Parent: parent}, parent},
		{Action{Kind: "k", Input: "ab", Libraries: []string{"l"}, Parent: parent}, parent},
		{Action{Kind: "k"}, ID{}},
		{Action{Kind: "k", Program: suffix[:len(suffix)-2]}, ID{}},
		{Action{Kind: "k", Env: map[string]string{"a": "b", "parent": parent.String()}}, ID{}},
	} {
		text, err := c.action.Encode()
		if got := ParentIn(text); err != nil || got != c.want {
			t.Errorf("ParentIn(%s) = %s, want %s (%v)", text, got, c.want, err)
		}
	}
}

func TestLongestChain_neverMixesTwoBranches(t *testing.T) {
	parent := Job{ID: KeyID("", "", "parent")}
	var all []Step
	add := func(after ID, names ...string) ID {
		for _, name := range names {
			step := Step{After: after, Name: name}
			step.ID = step.TaskSpec(&parent, Delivered{}).ID
			all, after = append(all, step), step.ID
		}
		return after
	}

	fork := add(ID{}, "start")
	short := add(fork, "plan a")
	add(short, "summary")
	add(fork, "plan b", "summary", "mail")
	add(withPosition(ID{1}, 3), "after a lost step", "more", "still more")
	slices.SortFunc(all, func(a, b Step) int { return slices.Compare(a.ID[:], b.ID[:]) })

	for after, want := range map[ID]string{{}: "start, plan b, summary, mail", short: "summary"} {
		var names []string
		for _, step := range LongestChain(all, after) {
			names = append(names, step.Name)
		}
		if got := strings.Join(names, ", "); got != want {
			t.Errorf("got the chain %q, want %q", got, want)
		}
	}
}

// Each node sees the branches arrive in another order, and both must choose the same.
func TestLongestChain_takesTheSmallerIDOfTwoEqualBranches(t *testing.T) {
	all := []Step{{ID: withPosition(ID{15: 1}, 1)}, {ID: withPosition(ID{15: 2}, 1)}}
	if chain := LongestChain(all, ID{}); len(chain) != 1 || chain[0].ID != all[0].ID {
		t.Errorf("got the chain %+v, want only %s", chain, all[0].ID)
	}
}

func TestStep_onlyARepeatedRequestHasTheSameID(t *testing.T) {
	idOf := func(step Step, value byte) ID { return step.TaskSpec(&Job{ID: ID{1}}, Delivered{Sum: Value{value}}).ID }
	first := idOf(Step{Name: "plan", Type: "json"}, 1)
	if again := idOf(Step{Name: "plan", Type: "json"}, 1); again != first {
		t.Errorf("a repeated step has the ID %s, want %s", again, first)
	}

	for what, id := range map[string]ID{
		"value":       idOf(Step{Name: "plan", Type: "json"}, 2),
		"name":        idOf(Step{Name: "mail", Type: "json"}, 1),
		"type":        idOf(Step{Name: "plan", Type: "bytes"}, 1),
		"predecessor": idOf(Step{Name: "plan", Type: "json", After: ID{2}}, 1),
	} {
		if id == first {
			t.Errorf("a step with another %s has the same ID", what)
		}
	}
}

func TestRenewSnooze_ignoresTheWaitOfAnEarlierAttempt(t *testing.T) {
	now := time.Unix(1e9, 0)
	snooze := func(task Task) Task {
		return task.Lease("w", now, time.Minute).EndAttempt(ID{1}, &TaskReport{Back: true, RetryAfter: MaxRetryDelay}, now)
	}
	task := snooze(Task{})
	task.LastWait = &WaitSummary{Attempt: task.Attempt, Until: now.Add(3 * MaxRetryDelay)}

	if _, isRenewed := task.RenewSnooze(now.Add(MaxRetryDelay)); !isRenewed {
		t.Error("the snooze of the attempt that waits was not renewed")
	}
	if _, isRenewed := snooze(task).RenewSnooze(now.Add(MaxRetryDelay)); isRenewed {
		t.Error("the plain snooze of the next attempt was renewed")
	}
}

func TestIsFinal_isFalseWhileAJobMayRunAgain(t *testing.T) {
	for rank, want := range map[Rank]bool{Open: false, Failed: false, Cancelled: true, Completed: true} {
		if got := (Job{Rank: rank}).IsFinal(); got != want {
			t.Errorf("a job that is %s: IsFinal() = %v", rank, got)
		}
	}
	if !(Job{Rank: Failed, Purged: true}).IsFinal() {
		t.Error("a failed job is not final after its purge")
	}
}

func TestCheckChild_needsAKeyWithinTheLimitAndNoGroup(t *testing.T) {
	for _, c := range []struct{ key, group, want string }{
		{"k/9999", "", ""},
		{"any key", "", ""},
		{"", "", "needs an idempotency key"},
		{"k/0", "g", "takes no group"},
		{"a/b/10000", "", "at most 10,000"},
	} {
		err := (&TaskSpec{Group: Group{Key: c.group}}).CheckChild(c.key)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("key %q, group %q: got %v, want %q", c.key, c.group, err, c.want)
		}
	}
}

func TestIsWaiting_unansweredExcludesSleepsAndRuns(t *testing.T) {
	for _, tc := range []struct {
		wait WaitSummary
		want bool
	}{
		{WaitSummary{Answers: []string{"approval"}}, true},
		{WaitSummary{Answers: []string{"cool off"}, Sleep: true}, false},
		{WaitSummary{Children: 3}, false},
		{WaitSummary{Answers: []string{"approval"}, Attempt: 1}, false}, // of another attempt
	} {
		task := Task{Phase: Paused, Snoozed: true, LastWait: &tc.wait}
		if got := task.IsWaiting(WaitUnanswered); got != tc.want || !task.IsWaiting(WaitSnoozed) {
			t.Errorf("%+v: got %t, want %t for a snoozed job", tc.wait, got, tc.want)
		}
	}
}
