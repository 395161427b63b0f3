package jobs_test

import (
	"testing"
	"time"

	"workmanager/jobs"
)

// startNode is one node's copy of a job.
type startNode struct {
	name    string
	task    jobs.Task
	isOlder bool // its state has only Task.Started, as stored up to 0.7.0
}

func (n *startNode) change(t jobs.Task) {
	t.Revision, t.By = t.Revision+1, n.name
	n.task = t
}

// adopt makes the lease current, as a report with its ticket does.
func (n *startNode) adopt(lease jobs.Start) jobs.Task {
	t := n.task.Lease("w", time.Time{}, time.Minute)
	t.Attempt = lease.Attempt
	return t
}

func (n *startNode) start(lease jobs.Start) {
	t := n.adopt(lease)
	t.Started = lease
	n.change(t)
}

// renew renews the lease so often that the node's state wins the merge, unless the other lease has ended or is later.
func (n *startNode) renew(lease jobs.Start) {
	for range 5 {
		n.change(n.adopt(lease))
	}
}

func (n *startNode) release(lease jobs.Start) { n.change(n.adopt(lease).ClearStart(lease).HandBack()) }

func (n *startNode) row() jobs.Row {
	b := n.task.Brief(time.Time{})
	if n.isOlder {
		b.Run.StartsFrom, b.Run.Released = 0, jobs.Start{}
	}
	return jobs.Row{Job: jobs.Job{Kind: "k"}, Brief: b}
}

// receive merges the peer's row, and reports whether that has changed the node's row.
func (n *startNode) receive(in jobs.Row) bool {
	local := n.row()
	arrival := jobs.Receive(&local, in, time.Time{})
	if arrival.Changed {
		n.task = n.task.Follow(&arrival.Row, time.Time{})
	}
	return arrival.Changed
}

func TestReceive_mergesTheStartApartFromTheLease(t *testing.T) {
	var none jobs.Start
	first, twin := jobs.Start{Attempt: 1, Ticket: 5}, jobs.Start{Attempt: 1, Ticket: 9}
	second := jobs.Start{Attempt: 2, Ticket: 1}
	for _, c := range []struct {
		name        string
		act         func(a, b *startNode)
		want        jobs.Start
		besideOlder jobs.Start // if either state was stored up to 0.7.0: the start of the winning state
	}{
		{"renewals at the peer", func(a, b *startNode) { a.start(first); b.renew(first) }, first, none},
		{"a later lease at the peer", func(a, b *startNode) { a.start(first); b.renew(second) }, first, none},
		{"the higher attempt", func(a, b *startNode) { a.start(first); b.start(second) }, second, second},
		{"a release", func(a, b *startNode) { a.start(first); b.start(first); b.release(first) }, none, none},
		{"a release before its start", func(a, b *startNode) { a.start(second); b.release(second) }, none, none},
		{"the release of a later lease", func(a, b *startNode) { a.start(first); b.release(second) }, first, none},
		{"the release of the attempt's other lease", func(a, b *startNode) { a.start(first); b.release(twin) }, first, none},
		{"a release, and a later lease at the peer", func(a, b *startNode) {
			a.start(first)
			a.renew(second)
			b.start(first)
			b.release(first)
		}, none, first},
		{"a start after a release", func(a, b *startNode) {
			a.start(first)
			a.release(first)
			b.start(second)
		}, second, second},
		{"a retry", func(a, b *startNode) {
			a.start(first)
			b.task = b.adopt(second).Fail(time.Time{}, "broken", true).Reopen()
		}, none, none},
	} {
		for _, older := range []string{"", "a", "b"} {
			a := &startNode{name: "a", isOlder: older == "a"}
			b := &startNode{name: "b", isOlder: older == "b"}
			c.act(a, b)
			exchange := func() (hasChanged bool) {
				fromA, fromB := a.row(), b.row()
				hasChanged = a.receive(fromB)
				return b.receive(fromA) || hasChanged
			}
			exchange()
			if exchange() {
				t.Errorf("%s, older state at %q: a second exchange changes a row", c.name, older)
			}
			want := c.want
			if older != "" {
				want = c.besideOlder
			}
			if a.task.Started != want || b.task.Started != want {
				t.Errorf("%s, older state at %q: the starts are %v and %v, want %v", c.name, older, a.task.Started, b.task.Started, want)
			}
		}
	}
}
