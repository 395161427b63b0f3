package store

import (
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store/dbtest"
)

// newKeepingPair returns a store and its peer, both with Options.KeepInputs.
func newKeepingPair(t *testing.T) (s stepStore, peer *Store) {
	s = newStepStore(t)
	s.opt.KeepInputs = true

	peer = jobstest.Must(Open(t.Context(), dbtest.Dir(t), Options{Node: "b", DSN: "&_pragma=synchronous(OFF)", KeepInputs: true}))
	t.Cleanup(func() { jobstest.Check(t, peer.Close()) })
	jobstest.Check(t, s.Replica.SetPeer(t.Context(), "b", "", ""))
	jobstest.Check(t, peer.Replica.SetPeer(t.Context(), "a", "", ""))
	return s, peer
}

// replicateTo passes the feed to a peer, without the blobs that are files.
func (s stepStore) replicateTo(peer *Store) { spaceFixture{s.keptInputStore, peer}.replicate() }

func (s stepStore) answer(parent jobs.ID, name, value string) jobs.ID {
	s.t.Helper()
	u := s.upload(value)
	defer u.Release()
	s.want("", jobs.AnswerSpec(s.job(parent), name, u))
	return jobs.AnswerID(parent, name)
}

// valuesOf returns the values of those hidden rows that still have one, separated by spaces.
func valuesOf(t *testing.T, node *Store, rows ...jobs.ID) string {
	var values []string
	for _, id := range rows {
		j, _, err := node.Job(t.Context(), id)
		jobstest.Check(t, err)
		if f, err := node.Blobs.Input(t.Context(), j); err == nil {
			values = append(values, string(jobstest.Must(io.ReadAll(f.Body))))
		}
	}
	return strings.Join(values, " ")
}

func TestKeepInputs_keepsTheSmallValuesOfACompletedJobOnly(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(s stepStore, parent jobs.ID)
		want string
	}{
		"completed": {func(s stepStore, id jobs.ID) { s.complete(id, "done") }, "plan true"},
		"the output is still arriving at the peer": {
			func(s stepStore, id jobs.ID) { s.complete(id, strings.Repeat("o", yieldOutput)) }, "plan true",
		},
		"cancelled": {func(s stepStore, id jobs.ID) { jobstest.Check(s.t, s.change(id, jobs.Job.Cancel)) }, ""},
		"failed long ago": {func(s stepStore, id jobs.ID) {
			jobstest.Check(s.t, s.change(id, failJob))
			s.expireAfter(s.opt.KeepContents + time.Second)
		}, ""},
		"completed and purged": {func(s stepStore, id jobs.ID) {
			s.complete(id, "done")
			jobstest.Check(s.t, s.change(id, jobs.Job.Purge))
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s, peer := newKeepingPair(t)
			parent, step := s.newParent("")
			large := s.save(parent, step, strings.Repeat("x", blobstore.SmallBytes+1))
			answer := s.answer(parent, "approval", "true")
			s.replicateTo(peer)

			c.end(s, parent)
			s.replicateTo(peer)
			for _, node := range []*Store{s.Store, peer} {
				if got := valuesOf(t, node, step, large, answer); got != c.want {
					t.Errorf("node %s has the values %.20q, want %q", node.opt.Node, got, c.want)
				}
			}
		})
	}
}

func TestKeepInputs_listsTheValuesUntilTheyExpire(t *testing.T) {
	s := newStepStore(t)
	s.opt.KeepInputs = true
	parent, _ := s.newParent("")
	s.complete(parent, "")
	firstValue := func() string {
		page, _, err := s.Steps.Read(t.Context(), parent, jobs.ID{})
		jobstest.Check(t, err)
		return string(page[0].Value)
	}

	s.expireAfter(s.opt.KeepContents - time.Second)
	if got := firstValue(); got != "plan" {
		t.Errorf("got the value %q, want plan", got)
	}
	s.wantUsage(len("plan"))

	s.expireAfter(2 * time.Second)
	if got := firstValue(); got != "" {
		t.Errorf("the value %q has not expired", got)
	}
	s.wantUsage(0)
}

func TestKeepInputs_valuesYieldAsOutputsDo(t *testing.T) {
	s := newStepStore(t)
	s.opt.KeepInputs = true
	parent, step := s.newParent("")
	s.complete(parent, "")
	s.now = s.now.Add(time.Minute)
	s.run("ann", 9, yieldOutput)

	s.yieldAfter(2 * time.Hour)
	if got := valuesOf(t, s.Store, step); got != "" {
		t.Errorf("the value %q has outlasted newer outputs", got)
	}
}
