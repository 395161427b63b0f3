package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
)

// spaceFixture is a store, and a peer that reads its feed.
type spaceFixture struct {
	keptInputStore
	peer *Store
}

func newSpaceFixture(t *testing.T) spaceFixture {
	s := keptInputStore{newQuotaStore(t)}
	peer, err := Open(t.Context(), dbtest.Dir(t), Options{Node: "b", DSN: "&_pragma=synchronous(OFF)"})
	jobstest.Check(t, err)
	t.Cleanup(func() { jobstest.Check(t, peer.Close()) })
	jobstest.Check(t, s.Replica.SetPeer(t.Context(), "b", "", ""))
	jobstest.Check(t, peer.Replica.SetPeer(t.Context(), "a", "", ""))
	return spaceFixture{s, peer}
}

func (s spaceFixture) replicate() {
	c, err := s.Replica.Feed(s.t.Context(), jobs.FeedQuery{Cursor: s.peer.Reading().Cursor, Me: s.peer.Boot(), Rows: 1000, Bytes: 8 << 20})
	jobstest.Check(s.t, err)
	_, err = s.peer.Replica.Receive(s.t.Context(), c)
	jobstest.Check(s.t, err)
}

// drain starts and ends n jobs behind a backlog of 20, and then lets their blobs expire.
func (s spaceFixture) drain(n int, start func() jobs.ID, end func(jobs.ID)) {
	const backlog = 20
	var ids []jobs.ID
	for i := range n + backlog {
		if i < n {
			ids = append(ids, start())
		}
		if i >= backlog {
			end(ids[i-backlog])
		}
		if i%5 == 0 {
			s.replicate()
		}
	}
	for _, node := range []*Store{s.Store, s.peer} {
		s.replicate()
		node.opt.KeepContents = time.Hour // so that the inputs of failed jobs expire too
		jobstest.Check(s.t, node.Leases.ExpireBlobs(s.t.Context(), time.Now().Add(2*DefaultKeep)))
	}
}

func (s spaceFixture) submitWithHeader(value string) jobs.ID {
	order := s.order("ann", "mail", "")
	order.Headers = map[string]string{"h": value[:min(len(value), jobs.MaxHeadersBytes-1)]}
	s.want("", order)
	return order.ID
}

func (s spaceFixture) submitAndFail(stderr string) jobs.ID {
	order := s.order("ann", "mail", "")
	order.Retries = 1
	order.Action.Args = []jobs.Arg{"stored with stderr"}
	s.want("", order)
	s.fail(order.ID, stderr)
	return order.ID
}

func (s spaceFixture) fail(id jobs.ID, stderr string) {
	lease, err := s.Leases.LeaseJob(s.t.Context(), id, "w", time.Minute)
	jobstest.Check(s.t, err)
	out, err := s.Leases.Report(s.t.Context(), []jobs.TaskReport{{Ticket: lease.Ticket, Error: "exit 1", Stderr: []byte(stderr)}})
	jobstest.Check(s.t, err)
	jobstest.Check(s.t, out[0].Err)
}

func (s spaceFixture) record(id jobs.ID, change func(jobs.Job, time.Time) (jobs.Job, bool)) {
	apply := func(j jobs.Job, at Clock) (jobs.Job, bool) { return change(j, at()) }
	_, err := s.JobTable.Record(s.t.Context(), []Fact{{ID: id, Apply: apply}})
	jobstest.Check(s.t, err)
}

func TestSpace_deletedValuesFreeTheirPagesAtBothNodes(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	const jobCount = 60
	withInput := func(s spaceFixture, value string) jobs.ID { return s.submit(value) }
	withOutput := func(s spaceFixture, value string) jobs.ID { return s.complete(s.submit(""), value).ID }
	complete := func(s spaceFixture, id jobs.ID) { s.complete(id, "") }
	fail := func(s spaceFixture, id jobs.ID) { s.fail(id, "short") }
	dropOutput := func(s spaceFixture, id jobs.ID) {
		_, err := s.Leases.DropOutputs(s.t.Context(), []jobs.ID{id})
		jobstest.Check(t, err)
	}
	for name, c := range map[string]struct {
		start      func(spaceFixture, string) jobs.ID
		end        func(spaceFixture, jobs.ID)
		keepInputs bool
	}{
		"completed":         {start: withInput, end: complete},
		"cancelled":         {start: withInput, end: func(s spaceFixture, id jobs.ID) { s.record(id, jobs.Job.Cancel) }},
		"purged":            {start: withInput, end: func(s spaceFixture, id jobs.ID) { s.record(id, jobs.Job.Purge) }},
		"failed":            {start: withInput, end: fail},
		"kept input":        {start: withInput, end: complete, keepInputs: true},
		"expired output":    {start: withOutput, end: func(spaceFixture, jobs.ID) {}},
		"dropped output":    {start: withOutput, end: dropOutput},
		"headers":           {start: spaceFixture.submitWithHeader, end: complete},
		"headers of failed": {start: spaceFixture.submitWithHeader, end: fail},
		"shorter stderr":    {start: spaceFixture.submitAndFail, end: fail},
	} {
		for _, size := range []int{904, 3000}[:tier.Repeats(1, 2)] {
			t.Run(fmt.Sprint(name, "/", size), func(t *testing.T) {
				s := newSpaceFixture(t)
				s.opt.KeepInputs = c.keepInputs
				s.peer.opt.KeepInputs = c.keepInputs
				value := strings.Repeat("x", size)
				s.drain(jobCount, func() jobs.ID { return c.start(s, value) }, func(id jobs.ID) { c.end(s, id) })
				s.wantDensePages(s.Store, jobCount)
				s.wantDensePages(s.peer, jobCount)
			})
		}
	}
}

// wantDensePages checks that a node has n intact jobs, whose pages waste little space.
func (s spaceFixture) wantDensePages(node *Store, n int) {
	s.t.Helper()
	var count, used, payload int
	jobstest.Check(s.t, node.read.QueryRow(`
SELECT (SELECT count(*) FROM jobs), sum(pgsize), sum(payload) FROM dbstat
WHERE name IN ('tasks', 'actions') AND pagetype <> 'internal'`).Scan(&count, &used, &payload))
	if count != n || (used-payload)/n > 500 {
		s.t.Errorf("node %s has %d of %d jobs, and each takes %d bytes for %d bytes of data", node.opt.Node, count, n, used/n, payload/n)
	}
	if losses, err := FindLosses(s.t.Context(), node.read, LatestSchema()); err != nil || len(losses) > 0 {
		s.t.Errorf("node %s has the losses %+v (%v)", node.opt.Node, losses, err)
	}
}

func TestReinsertTask_keepsEveryColumn(t *testing.T) {
	s := keptInputStore{newQuotaStore(t)}
	s.fair.set("mail", fairSorted)
	order := s.order("ann", "mail", "run")
	order.Name = "name"
	order.Priority = 3
	order.Group.Key = "group"
	order.Needs = jobs.Needs{Cores: 2, Memory: 1 << 30}
	order.Input = s.upload("input")
	defer order.Input.Release()
	s.want("", order)
	jobstest.Check(t, s.write(t.Context(), 1, func(w *writer) error {
		_, err := w.db.conn.ExecContext(t.Context(), "UPDATE tasks SET turn = 7; CREATE TEMP TABLE earlier AS SELECT * FROM tasks")
		if err != nil {
			return err
		}
		task, err := w.tasks.edit(w.tasks.lastTask)
		if err != nil {
			return err
		}
		return w.tasks.reinsertTask(task)
	}))
	if n, err := s.w.db.int(t.Context(), "SELECT count(*) FROM (SELECT * FROM tasks INTERSECT SELECT * FROM earlier)"); n != 1 || err != nil {
		t.Errorf("%d rows are unchanged (%v), want 1", n, err)
	}
}
