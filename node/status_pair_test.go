package node

import (
	"testing"
	"time"

	"workmanager/jobs"
)

func TestStatus_renewalsAreNotUnreplicatedJobs(t *testing.T) {
	d := newNodePair(t, false, nil)
	ctx, a := t.Context(), d.a
	var batch []jobs.Order
	for i := range byte(10) {
		batch = append(batch, jobs.Order{ID: jobs.ID{i + 1}, Action: jobs.Action{Kind: "k"}})
	}
	orPanic(a.tasks.Submit(ctx, batch, jobs.AckDefault))
	l := orPanic(a.tasks.Lease(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Minute, Wait: 10 * time.Second}))
	d.until("the peer has all rows", func() bool { return a.pair.Peer().UnderReplicated == 0 })
	d.b.kill()
	d.until("the peer is down", func() bool { return !a.pair.Connected() })
	for i := 0; i < 100 && a.pair.Peer().UnderReplicated < 5; i++ {
		orPanic(a.tasks.Renew(ctx, l.Ticket, time.Duration(i+2)*time.Minute, 0))
	}
	changes := a.pair.Peer().UnderReplicated
	if got := orPanic(a.status.Status(ctx)).Peer.UnderReplicated; got != 0 || changes < 5 {
		t.Errorf("%d unreplicated jobs after %d renewals, want 0", got, changes)
	}
	orPanic(a.tasks.Submit(ctx, []jobs.Order{{ID: jobs.ID{99}, Action: jobs.Action{Kind: "new"}}}, jobs.AckDefault))
	orPanic(a.tasks.Lease(ctx, jobs.LeaseQuery{Kind: "new", Worker: "w", TTL: time.Minute, Wait: 10 * time.Second}))
	if got := orPanic(a.status.Status(ctx)).Peer.UnderReplicated; got != 1 {
		t.Errorf("%d unreplicated jobs after one was submitted and leased, want 1", got)
	}
}
