package service

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func pairStatus(change func(*api.Status)) api.Status {
	now := time.Date(2026, 11, 25, 14, 22, 1, 0, time.UTC)
	since, heard := now.Add(-12*time.Second), now.Add(-13*time.Second)
	s := api.Status{
		Node: "a", Version: "1.2.3", Now: now, StartedAt: now.Add(-time.Hour), Writable: true, Retention: "720h0m0s",
		Jobs: 30, Queued: 30, Leased: 5, Workers: 3, Completed: 9,
		WorkerList: []api.WorkerStatus{{Name: "a", Cores: 2, Leases: 4, SeenAt: now}},
		Peer: api.PeerStatus{
			Node: "b", Session: "sync", Since: &since, HeardAt: &heard, Alive: true, Heard: true, Complete: true, PeerComplete: true,
			Waiting: 10, Leased: 1, Workers: 1,
		},
	}
	if change != nil {
		change(&s)
	}
	return s
}

func TestPrintStatus_showsHistoryAndSpaceWarning(t *testing.T) {
	s := pairStatus(func(s *api.Status) {
		s.HistorySince = api.Instant(s.Now.Add(-40 * time.Second))
		s.SpaceWarning = &api.SpaceWarning{Problem: "no room", Advice: "enlarge the disk"}
	})
	var out strings.Builder
	if err := printStatus(&out, term.FormatTable, s, statusDetails{}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"The job history reaches back 40s", "no room. Enlarge the disk."} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

func TestPeerTrouble(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*api.Status)
		want   string
	}{
		"sync":  {nil, ""},
		"alone": {func(s *api.Status) { s.Peer = api.PeerStatus{Session: api.SessionNone} }, ""},
		"down": {func(s *api.Status) { s.Peer.Session, s.Peer.UnderReplicated = "down", 34 },
			"Node b has been down for 12 s; the latest state of up to 34 jobs may be on this node's disk only."},
		"down, all is there": {func(s *api.Status) { s.Peer.Session = "down" },
			"Node b has been down for 12 s; all jobs of this node are on both disks."},
		"never met": {func(s *api.Status) {
			s.Peer = api.PeerStatus{Session: "down", Complete: true, UnderReplicated: 1}
		}, "No peer has ever connected: every job is on this node's disk only."},
		"connected": {func(s *api.Status) { s.Peer.Session, s.Peer.UnderReplicated = "connected", 2 },
			"Replication with node b works in one direction only; the latest state of up to 2 jobs may be on this node's disk only."},
		"catchup": {func(s *api.Status) { s.Peer.Session, s.Peer.UnderReplicated = "catchup", 1234 },
			"Node b is catching up; the latest state of up to 1,234 jobs may be on this node's disk only."},
		"refused": {func(s *api.Status) { s.Peer.Session, s.Peer.Refused = "down", `node b is of cluster "x"` },
			`Replication with node b is refused: node b is of cluster "x"; all jobs of this node are on both disks.`},
		"refilling": {func(s *api.Status) { s.Peer.Refilling, s.Peer.Behind = true, 70000 },
			"This node is still copying jobs from node b: up to 70,000 rows left."},
		"the other refills": {func(s *api.Status) { s.Peer.PeerComplete, s.Peer.UnderReplicated = false, 98_000 },
			"Node b is still reading the jobs of this node; the latest state of up to 98,000 jobs may be on this node's disk only."},
		"incomplete": {func(s *api.Status) { s.Peer.Complete = false },
			"This node has not caught up with node b since starting, so some jobs may be missing here."},
		"behind after a start": {func(s *api.Status) { s.Peer.Complete, s.Peer.Behind = false, 1 },
			"This node is still copying jobs from node b: up to 1 row left."},
		"alarm": {func(s *api.Status) { s.Peer.Compare.Alarms = 2 },
			"ALARM: 2 jobs damaged, or different at the two nodes again after a repair. See the node's log, and WorkmanagerRowsDamaged in /docs/alerts."},
		"compare failed": {func(s *api.Status) { s.Peer.Compare.Error = "b stopped" },
			"The last comparison of the two nodes failed: b stopped."},
		"ahead":  {func(s *api.Status) { s.Peer.SkewSeconds = 1.25 }, "The clock of b is 1.3s ahead."},
		"behind": {func(s *api.Status) { s.Peer.SkewSeconds = -0.5 }, "The clock of b is 500ms behind."},
		"ahead, when last heard": {func(s *api.Status) { s.Peer.Session, s.Peer.SkewSeconds = "down", 9 },
			"Node b has been down for 12 s; all jobs of this node are on both disks."},
		"in sync": {func(s *api.Status) { s.Peer.SkewSeconds = -0.4 }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			printProblems(&out, new(pairStatus(row.change)))
			if got := strings.TrimSpace(out.String()); got != row.want {
				t.Errorf("got  %q\nwant %q", got, row.want)
			}
		})
	}
}

func TestStatus_table_has_both_nodes(t *testing.T) {
	show := func(s api.Status) string {
		t.Helper()
		var out bytes.Buffer
		if err := printStatus(&out, term.FormatTable, s, statusDetails{}); err != nil {
			t.Fatal(err)
		}
		return strings.Join(strings.Fields(out.String()), " ")
	}
	for name, row := range map[string]struct {
		change func(*api.Status)
		want   []string
		not    string
	}{
		"sync": {nil, []string{"30 5 9 0 0 3 cores for hash jobs", "a in sync 2 ", "b in sync 1 ", "b in sync 12s 0 jobs 0 jobs up to date in sync"}, "down"},
		"gone": {func(s *api.Status) {
			s.Peer.Session, s.Peer.Gone, s.Peer.Heard, s.Peer.Workers = "down", true, false, 0
			s.Peer.UnderReplicated, s.Peer.LagSeconds = 3, 1.5
		}, []string{"Node b has been down for 12 s; the latest state of up to 3 jobs", "b down unknown", "b down 12s 3 jobs, 1.5s old unknown stale unknown"}, "gone"},
		"split": {func(s *api.Status) {
			s.Peer.Session, s.Forecast = "down", api.Forecast{State: api.ForecastSplit, Text: "Node b is down"}
		}, []string{"Node b is down"}, "has been down"},
		"split and refused": {func(s *api.Status) {
			s.Peer.Session, s.Peer.Refused, s.Forecast.State = "down", "another cluster", api.ForecastSplit
		}, []string{"is refused: another cluster"}, ""},
		"fair": {func(s *api.Status) {
			s.Kinds = []api.KindStatus{{Kind: "x", Fair: true}, {Kind: "y", Fair: true, Limit: &api.KindLimit{Concurrency: 2}}}
		}, []string{"LIMIT x 0 0 0 0 0 - fair y", "2 at once, fair"}, ""},
		"catchup":   {func(s *api.Status) { s.Peer.Session = "catchup" }, []string{"a ready 2 ", "b catching up 1 ", "b catching up 12s", "lagging"}, "b in sync"},
		"long gone": {func(s *api.Status) { s.Peer.Session, s.Peer.LagSeconds = "down", 20 }, []string{"b down", "over 20s"}, ""},
		"refilling": {func(s *api.Status) { s.Peer.Refilling, s.Peer.Behind = true, 7 }, []string{"7 jobs refilling"}, "jobs up to date"},
		"current":   {func(s *api.Status) { s.State = api.NodeCurrent }, []string{"a in sync 2 "}, "leases no jobs"},
		"behind": {func(s *api.Status) {
			s.State, s.Peer.Stale = api.NodeBehind, "it is catching up"
			s.Peer.Complete, s.Peer.Behind = false, 7
		}, []string{"a behind 2 ", "It is catching up.", "up to 7 rows left"}, "a in sync"},
		"behind and full": {func(s *api.Status) {
			s.State, s.Peer.Stale, s.Writable = api.NodeBehind, "its disk is full", false
			s.Peer.Behind, s.Peer.BehindSeconds = 7, 5
		}, []string{"a read only, behind 2 ", "Its disk is full."}, "still copying"},
		"behind an unknown peer": {func(s *api.Status) {
			s.State, s.Peer = api.NodeBehind, api.PeerStatus{Session: "down", Stale: "it has just started"}
		}, []string{"a behind 3 ", "It has just started."}, "a in sync"},
		"cut off":                {func(s *api.Status) { s.State, s.Peer.Session = api.NodeAlone, "down" }, []string{"a alone 2 "}, "leases no jobs"},
		"comparison failed":      {func(s *api.Status) { s.Peer.Compare.Error = "b stopped" }, []string{"failed: b stopped"}, ""},
		"a worker at both nodes": {func(s *api.Status) { s.Workers, s.State = 2, api.NodeCurrent }, []string{"a in sync 2"}, "3 cores"},
		"no state":               {func(s *api.Status) { s.Workers = 3 }, []string{"see the status of node b"}, ""},
		"a worker at the peer": {func(s *api.Status) {
			s.Workers, s.State = 3, api.NodeCurrent
			s.WorkerList = append(s.WorkerList, api.WorkerStatus{Name: "far", Node: "b", Cores: 1})
		}, []string{"a in sync 2", "far 1"}, "see the status"},
		"alone": {func(s *api.Status) { s.Peer, s.Workers = api.PeerStatus{Session: api.SessionNone}, 2 }, []string{"30 5 9 0 0 2 cores"}, "PEER"},
	} {
		t.Run(name, func(t *testing.T) {
			got := show(pairStatus(row.change))
			for _, want := range row.want {
				if !strings.Contains(got, want) {
					t.Errorf("no %q in %q", want, got)
				}
			}
			if row.not != "" && strings.Contains(got, row.not) {
				t.Errorf("%q in %q", row.not, got)
			}
		})
	}
}

func TestPrintStatus_saysOnceThatTheNodeLeasesNoJobs(t *testing.T) {
	for name, peer := range map[string]api.PeerStatus{
		"catching up": {Node: "b", Session: "catchup", Behind: 7},
		"peer down":   {Node: "b", Session: "down"},
		"never met":   {Session: "down"},
	} {
		peer.Stale = "node a leases no jobs until it has caught up"
		s := pairStatus(func(s *api.Status) { s.State, s.Peer = api.NodeBehind, peer })

		var out strings.Builder
		if err := printStatus(&out, term.FormatTable, s, statusDetails{}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Count(out.String(), "leases no jobs"); got != 1 {
			t.Errorf("%s: said %d times, want once:\n%s", name, got, &out)
		}
	}
}

func TestDescribeClientLimit(t *testing.T) {
	n := func(n int64) *int64 { return &n }
	for want, c := range map[string]api.ClientsStatus{
		"":                     {MaxOpenJobs: 5, MostOpenJobs: 5, WithOpenJobs: 1}, // an operator
		"You have 1 open job.": {OwnOpenJobs: n(1)},
		"You have 1,200 open jobs; the limit per client is 5,000,000.": {OwnOpenJobs: n(1200), MaxOpenJobs: 5_000_000},
	} {
		if got := strings.Join(describeClientLimit(api.Status{Clients: c}), "\n"); got != want {
			t.Errorf("shareOf(%+v) = %q, want %q", c, got, want)
		}
	}
}

func TestStatus_namesClientLimitOnce(t *testing.T) {
	own := int64(5)
	s := api.Status{Writable: true, Peer: api.PeerStatus{Session: api.SessionNone}, Clients: api.ClientsStatus{OwnOpenJobs: &own, MaxOpenJobs: 5}}
	var out strings.Builder
	if err := printStatus(&out, term.FormatTable, s, statusDetails{}); err != nil {
		t.Fatal(err)
	}

	const want = "New jobs are refused: you have 5 open jobs, and --max-client-jobs is 5."
	if got := out.String(); !strings.Contains(got, want) || strings.Count(got, "5 open jobs") != 1 {
		t.Errorf("got\n%s\nwant the count only in %q", got, want)
	}
}

func TestStatus_totalsIncludePrograms(t *testing.T) {
	t.Parallel()
	s := api.Status{Node: "a", Writable: true, Queued: 1, Leased: 2, Workers: 3, Completed: 4, Failed: 5, Peer: api.PeerStatus{Session: api.SessionNone},
		AllKinds: api.KindTotals{Jobs: api.Totals{Queued: 10, Leased: 20, Completed: 40, Failed: 50}, Workers: 30}}
	var out strings.Builder
	if err := printStatus(&out, term.FormatTable, s, statusDetails{}); err != nil {
		t.Fatal(err)
	}
	if want := "11 22 44 55 0 30 program workers, 3 cores"; !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
		t.Errorf("no row %q in\n%s", want, out.String())
	}
}

func TestPrintStatus_explainsTheWorkerCountAndListsMachines(t *testing.T) {
	var out bytes.Buffer
	s := pairStatus(func(s *api.Status) { s.AllKinds.Workers = 1 })
	if err := printStatus(&out, term.FormatTable, s, statusDetails{runs: []api.Run{{Name: "nap", Active: &api.ActiveRun{Hosts: []api.HostSlots{{Host: "big\x1b[2J", Slots: 8}}}}}}); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"1 program worker, 3 cores for hash jobs", "MACHINE SLOTS RUN big", "8 nap"} {
		if !strings.Contains(got, want) || strings.Contains(got, "\x1b") {
			t.Errorf("the status lacks %q or has an escape:\n%s", want, &out)
		}
	}
}

func TestForecast(t *testing.T) {
	now := time.Date(2026, 11, 25, 14, 0, 0, 0, time.Local)
	at := func(d time.Duration) *time.Time { x := now.Add(d).UTC(); return &x }
	for want, s := range map[string]api.Status{
		"Nothing queued.": {Writable: true, Forecast: api.Forecast{Text: "Nothing queued"}},
		"b down for 9 s. 5 jobs clear in about 35 min.":          {Writable: true, Forecast: api.Forecast{State: "split", Text: "b down for 9 s", Reason: "5 jobs clear in about 35 min.", LeftSeconds: 2100, DoneAt: at(35 * time.Minute)}},
		"3 jobs queued, measuring. No rate is known yet.":        {Writable: true, Forecast: api.Forecast{Text: "3 jobs queued, measuring", Reason: "No rate is known yet."}},
		"12,480 jobs clear in about 35 min (14:35). 6.3/s done.": {Writable: true, Forecast: api.Forecast{State: "draining", Text: "12,480 jobs clear in about 35 min", Reason: "6.3/s done.", LeftSeconds: 2100, DoneAt: at(35 * time.Minute)}},
		"2 jobs clear in about 5 s. 1/s done.":                   {Writable: true, Forecast: api.Forecast{State: "draining", Text: "2 jobs clear in about 5 s", Reason: "1/s done.", LeftSeconds: 5, DoneAt: at(5 * time.Second)}},
		"1 job clears in about 30 days (2026-12-25).":            {Writable: true, Forecast: api.Forecast{State: "draining", Text: "1 job clears in about 30 days", LeftSeconds: 2592000, DoneAt: at(720 * time.Hour)}},
	} {
		if got := formatForecast(s, now); got != want {
			t.Errorf("forecast = %q, want %q", got, want)
		}
	}
}

func TestPrintStatus_showsRetryingJobsAndFailingSchedules(t *testing.T) {
	s := pairStatus(nil)
	s.FailingSchedules = []api.FailingSchedule{{Name: "a"}, {}, {Name: "b"}, {Name: "c"}, {Name: "d"}}
	var out bytes.Buffer
	if err := printStatus(&out, term.FormatTable, s, statusDetails{retrying: api.Matched{Jobs: 4}}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\n4 jobs retrying;", "\n4 schedules failing: a, b, c and 1 more;"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("status lacks %q:\n%s", want, &out)
		}
	}
}

func TestPrintSnoozes_namesTheJobsThatTheForecastOmits(t *testing.T) {
	s := api.Status{Kinds: []api.KindStatus{
		{Kind: "chat", Snooze: &api.KindSnooze{Job: "j1", Worker: "w1"}},
		{Kind: "mail", Snooze: &api.KindSnooze{Job: "j2", Worker: "w2"}},
		{Kind: "export"},
	}}
	s.Forecast.Text = "snoozed by job j1 on worker w1"

	var out strings.Builder
	printSnoozes(&out, &s)
	if got := out.String(); !strings.HasPrefix(got, "Kind mail is snoozed until ") || !strings.HasSuffix(got, " by job j2 on worker w2.\n") {
		t.Errorf("got %q", got)
	}
}
