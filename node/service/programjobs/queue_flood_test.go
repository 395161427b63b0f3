package programjobs_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/browse"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

// sharedNode is a node that several clients use.
type sharedNode struct {
	*fixture
	browser *browse.Browser
	peer    store.Heartbeats
	actions map[string]string     // action IDs by entry name
	uploads map[string]jobs.Value // by entry name
}

func startShared(t *testing.T) *sharedNode {
	f := start(t)
	committer, _ := f.queue.Shared()
	b := browse.New(browse.Config{
		Store:  f.store.Parts,
		Tasks:  browse.TaskParts{Blobs: f.Blobs, Workers: f.Workers, Registrar: f.Registrar, Runs: f.Runs},
		Commit: committer, Queue: f.queue,
	})
	return &sharedNode{fixture: f, browser: b, actions: map[string]string{}, uploads: map[string]jobs.Value{}}
}

func (f *fixture) as(client string) context.Context {
	return rights.WithView(rights.WithOwner(f.t.Context(), client), client)
}

func entryID(name string) jobs.ID { return jobs.KeyID("", "", name) }

// submitEach submits a job for each name, and returns those that were accepted.
func (n *sharedNode) submitEach(client string, names []string, change func(o *jobs.TaskSpec, name string)) []jobs.Outcome {
	batch := make([]jobs.TaskSpec, len(names))
	for i, name := range names {
		batch[i] = jobs.TaskSpec{ID: entryID(name), Owner: client, Retries: 1, Action: jobs.Action{Kind: "k"}}
		change(&batch[i], name)
	}
	out, err := n.Submit(n.as(client), batch, jobs.AckDefault)
	n.mustBeLimit(err)
	return slices.DeleteFunc(out, func(o jobs.Outcome) bool {
		n.mustBeLimit(o.Err)
		return o.Err != nil
	})
}

func (n *sharedNode) mustBeLimit(err error) {
	n.t.Helper()
	if jobs.CodeOf(err) != jobs.CodeLimited {
		jobstest.Check(n.t, err)
	}
}

func (n *sharedNode) invocation(client, name string) jobs.Invocation {
	return jobs.Invocation{InvocationKey: jobs.InvocationKey{Owner: client, Run: name, ID: "1"}, Kind: "k", FirstAt: n.clock(), LastAt: n.clock()}
}

// cancelSilent cancels a client's runs, and lets them fall silent.
func (n *sharedNode) cancelSilent(client string) {
	n.CancelRuns(n.as(client), jobs.Filter{Owner: client})
	n.pass(jobs.HeartbeatTTL)
}

func (n *sharedNode) isCancelled(client, name string) bool {
	v, _, err := n.Heartbeat(n.as(client), n.invocation(client, name))
	return err == nil && v.Cancelled
}

func (n *sharedNode) countInvocations() int { return len(n.store.Browser.Invocations().All) }

func (n *sharedNode) askForKinds(client string, names []string) {
	for _, name := range names {
		_, err := n.Lease(n.as(client), jobs.LeaseQuery{Kind: name, Worker: name})
		jobstest.Check(n.t, err)
	}
}

func (n *sharedNode) listedKinds() []jobs.KindCount {
	kinds, err := n.Kinds(n.t.Context())
	jobstest.Check(n.t, err)
	return kinds
}

func leaseToName(o *jobs.TaskSpec, name string) { o.Worker, o.TTL = name, time.Hour }

// sharedTables has each table whose keys a client chooses.
var sharedTables = map[string]struct {
	share int // of one client
	add   func(n *sharedNode, client string, names []string)
	has   func(n *sharedNode, client, name string) bool
	size  func(n *sharedNode) int
}{
	"offers and busy workers": {
		share: 5000,
		add:   (*sharedNode).askForKinds,
		has:   func(n *sharedNode, client, name string) bool { return len(n.Names(name, client, "", false)) == 1 },
		size: func(n *sharedNode) int {
			sizes := n.TableSizes()
			return max(sizes["offers"], sizes["busy"]) + sizes["waiting"] + n.Queues()
		},
	},
	"listed kinds without jobs": {
		share: 250,
		add:   (*sharedNode).askForKinds,
		has: func(n *sharedNode, _, name string) bool {
			return slices.ContainsFunc(n.listedKinds(), func(k jobs.KindCount) bool { return k.Kind == name && k.Workers == 1 })
		},
		size: func(n *sharedNode) int { return len(n.listedKinds()) },
	},
	"records": {
		share: 5000,
		add: func(n *sharedNode, client string, names []string) {
			var reports []jobs.TaskReport
			for _, o := range n.submitEach(client, names, leaseToName) {
				reports = append(reports, jobs.TaskReport{Ticket: o.Ticket, Error: "exit status 1"})
			}
			_, err := n.Report(n.as(client), reports)
			jobstest.Check(n.t, err)
		},
		has:  func(n *sharedNode, client, name string) bool { return n.HasRecord(name, client, "k") },
		size: func(n *sharedNode) int { return n.TableSizes()["records"] },
	},
	"holders": {
		share: 5000,
		add: func(n *sharedNode, client string, names []string) {
			n.submitEach(client, names, leaseToName)
			n.pass(time.Second)
		},
		has: func(n *sharedNode, _, name string) bool { return n.IsHolder(n.t.Context(), name) },
		size: func(n *sharedNode) int {
			n.IsHolder(n.t.Context(), "")
			return n.TableSizes()["holders"]
		},
	},
	"kinds": {
		share: 2500,
		add: func(n *sharedNode, client string, names []string) {
			n.submitEach(client, names, func(o *jobs.TaskSpec, name string) { o.Action.Kind = name })
		},
		has:  func(n *sharedNode, _, name string) bool { return n.store.Kind(name).Queued == 1 },
		size: func(n *sharedNode) int { return len(n.listedKinds()) },
	},
	"cancelled runs": {
		share: 250,
		add: func(n *sharedNode, client string, names []string) {
			for _, name := range names {
				_, _, err := n.Heartbeat(n.as(client), n.invocation(client, name))
				n.mustBeLimit(err)
			}
			n.cancelSilent(client)
		},
		has:  (*sharedNode).isCancelled,
		size: (*sharedNode).countInvocations,
	},
	"cancelled runs from the peer": {
		share: 250,
		add: func(n *sharedNode, client string, names []string) {
			for _, name := range names {
				_, err := n.peer.Put(n.invocation(client, name))
				n.mustBeLimit(err)
			}
			n.peer.Cancel(&jobs.Filter{Owner: client})
			recent, cancelled := n.peer.Export(n.clock())
			n.store.Browser.Heartbeats().Import(recent, cancelled, n.clock(), n.clock())
			n.pass(jobs.HeartbeatTTL)
		},
		has:  (*sharedNode).isCancelled,
		size: (*sharedNode).countInvocations,
	},
	"live logs": {
		share: 250,
		add: func(n *sharedNode, client string, names []string) {
			// With --clients all, the flood reads the jobs of the other client.
			for _, o := range n.submitEach("bob", names, func(o *jobs.TaskSpec, _ string) { o.Tags.Run = "r" }) {
				_, err := n.browser.Logs(rights.WithOwner(n.t.Context(), client), o.Job.ID, "")
				n.mustBeLimit(err)
			}
		},
		has:  func(n *sharedNode, _, name string) bool { return slices.Contains(n.watched(), entryID(name).String()) },
		size: func(n *sharedNode) int { return len(n.watched()) },
	},
	"bulk actions": {
		share: 250,
		add: func(n *sharedNode, client string, names []string) {
			for _, name := range names {
				a, err := n.browser.Act(n.as(client), api.ActionRequest{Do: api.DoCancel}, []jobs.ID{entryID(name)}, jobs.ListQuery{})
				jobstest.Check(n.t, err)
				n.actions[name] = a.ID
			}
		},
		has:  (*sharedNode).hasAction,
		size: func(n *sharedNode) int { return countEntries(n, n.actions, (*sharedNode).hasAction) },
	},
	"pending uploads": {
		share: 4096,
		add: func(n *sharedNode, client string, names []string) {
			for _, name := range names {
				u := n.upload(name)
				jobstest.Check(n.t, n.Keep(n.as(client), u))
				n.uploads[name] = u.Content().Sum
				u.Release()
			}
		},
		has:  (*sharedNode).hasUpload,
		size: func(n *sharedNode) int { return countEntries(n, n.uploads, (*sharedNode).hasUpload) },
	},
}

func (n *sharedNode) watched() []string {
	control, err := n.browser.Heartbeat(n.as("bob"), n.invocation("bob", "r"))
	jobstest.Check(n.t, err)
	return control.Logs.Jobs
}

func (n *sharedNode) hasAction(client, name string) bool {
	_, err := n.browser.Action(n.as(client), n.actions[name])
	return err == nil
}

func (n *sharedNode) hasUpload(client, name string) bool {
	u, err := n.store.Blobs.HoldContent(n.t.Context(), client, n.uploads[name])
	if err == nil {
		u.Release()
	}
	return err == nil
}

// countEntries counts the added entries that the node still has. A name begins with its client.
func countEntries[V any](n *sharedNode, added map[string]V, has func(n *sharedNode, client, name string) bool) (count int) {
	for name := range added {
		if client, _, _ := strings.Cut(name, "-"); has(n, client, name) {
			count++
		}
	}
	return count
}

func TestSharedTables_floodDisplacesNoOtherClient(t *testing.T) {
	tier.Long(t)
	for title, table := range sharedTables {
		t.Run(title, func(t *testing.T) {
			n := startShared(t)
			table.add(n, "bob", []string{"bob-before"})
			flood := make([]string, table.share+1000)
			for i := range flood {
				flood[i] = fmt.Sprint("ann-", i)
			}
			for names := range slices.Chunk(flood, 200) {
				table.add(n, "ann", names)
			}
			if got, want := table.size(n), table.share+1; got != want {
				t.Errorf("the table has %d entries, want %d", got, want)
			}
			table.add(n, "bob", []string{"bob-after"})
			for _, name := range []string{"bob-before", "bob-after"} {
				if !table.has(n, "bob", name) {
					t.Errorf("the table lacks %s", name)
				}
			}
		})
	}
}

func TestOffers_shareIsFreedWhenWorkersLeave(t *testing.T) {
	n := startShared(t)
	for i := range 5000 {
		n.askForKinds("ann", []string{fmt.Sprint(i)})
	}
	n.pass(2 * time.Minute)
	n.step()
	n.askForKinds("ann", []string{"new"})
	if sizes := n.TableSizes(); sizes["offers"] != 1 || sizes["busy"] != 1 {
		t.Errorf("the tables have the sizes %v", sizes)
	}
}

func TestExchange_floodLeavesRoomForOtherClients(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := startShared(t)
	long := strings.Repeat("<", 95) // JSON takes six bytes for each
	for _, client := range []string{"a", "b", "c", "d"} {
		for i := range 5000 {
			_, err := n.Lease(n.as(client), jobs.LeaseQuery{Kind: "k", Worker: fmt.Sprint(long, i)})
			jobstest.Check(t, err)
		}
		for i := range 250 {
			v := n.invocation(client, fmt.Sprint(i))
			v.Hosts = slices.Repeat([]jobs.HostSlots{{Host: long}}, api.MaxRunHosts)
			_, _, err := n.Heartbeat(n.as(client), v)
			jobstest.Check(t, err)
		}
	}
	n.askForKinds("bob", []string{"gzip"})
	_, _, err := n.Heartbeat(n.as("bob"), n.invocation("bob", "r"))
	jobstest.Check(t, err)

	dispatch, err := n.Exchange(t.Context(), peersync.Dispatch{})
	jobstest.Check(t, err)
	runs := n.ExchangeRuns(peersync.Runs{})
	if !slices.ContainsFunc(dispatch.Workers, func(o jobs.WorkerOffer) bool { return o.Owner == "bob" }) {
		t.Error("the peer does not get bob's worker")
	}
	if !slices.ContainsFunc(runs.Recent, func(v jobs.Invocation) bool { return v.Owner == "bob" }) {
		t.Error("the peer does not get bob's run")
	}
	for limit, message := range map[int64]any{8 << 20: dispatch, runs.MaxBody(): runs} {
		text, err := json.Marshal(message)
		if err != nil || int64(len(text)) > limit {
			t.Errorf("a %T has %d bytes (%v), and the peer accepts %d", message, len(text), err, limit)
		}
	}
}
