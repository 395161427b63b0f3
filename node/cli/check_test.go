package cli

import (
	"strings"
	"testing"
	"time"

	"workmanager/web/api"
)

func TestCheck(t *testing.T) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	well := api.Status{Now: now, Node: "a", Writable: true, Workers: 2, Queued: 3, Peer: api.PeerStatus{Node: "b", Session: "sync", Heard: true, Complete: true, PeerComplete: true}}
	for name, row := range map[string]struct {
		ill   func(*api.Status)
		nodes int
		code  int
		says  string
	}{
		"well":              {func(*api.Status) {}, 2, checkOK, "node a, 3 jobs queued, 0 leased, 2 workers"},
		"alone_by_choice":   {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "none"} }, 1, checkOK, ""},
		"disk_full":         {func(s *api.Status) { s.Writable, s.WriteProblem = false, "the disk is full" }, 1, checkCritical, "new jobs are refused: the disk is full"},
		"alarm":             {func(s *api.Status) { s.Alarms = 1 }, 1, checkCritical, "1 conflicting value detected"},
		"damaged":           {func(s *api.Status) { s.Peer.Compare.Alarms = 2 }, 1, checkCritical, "2 rows damaged"},
		"no_worker":         {func(s *api.Status) { s.Workers = 0 }, 1, checkCritical, "3 jobs and no worker"},
		"no_worker_no_work": {func(s *api.Status) { s.Workers, s.Queued = 0, 0 }, 1, checkOK, ""},
		"peer_down":         {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "down"} }, 1, checkWarning, "no peer has ever connected"},
		"peer_refills": {func(s *api.Status) { s.Peer.PeerComplete, s.Peer.UnderReplicated = false, 98_000 }, 2, checkWarning,
			"node b is still reading the jobs of this node; up to 98,000 jobs may be on this node's disk only"},
		"refills":             {func(s *api.Status) { s.Peer.Refilling, s.Peer.Behind = true, 98_000 }, 2, checkWarning, "up to 98,000 rows left"},
		"in_flight":           {func(s *api.Status) { s.Peer.UnderReplicated, s.Peer.Behind, s.Peer.LagSeconds = 40, 40, .2 }, 2, checkOK, ""},
		"one_way":             {func(s *api.Status) { s.Peer.Session = "connected" }, 2, checkWarning, "in one direction only"},
		"peer_down_two_asked": {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "down"} }, 2, checkCritical, "only 1 of 2 nodes is up"},
		"old":                 {func(s *api.Status) { at := now.Add(-11 * time.Minute); s.OldestQueuedAt = &at }, 1, checkWarning, "the oldest job has been queued for 11m00s"},
		"not_so_old":          {func(s *api.Status) { at := now.Add(-9 * time.Minute); s.OldestQueuedAt = &at }, 1, checkOK, ""},
		"lag":                 {func(s *api.Status) { s.Peer.LagSeconds, s.Peer.UnderReplicated = 6, 1 }, 1, checkWarning, "up to 1 job may be on this node's disk only"},
		"clocks":              {func(s *api.Status) { s.Peer.SkewSeconds = -31 }, 1, checkWarning, "the clocks of the two nodes differ by 31s"},
		"certificate":         {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: 20, CADaysLeft: 900} }, 1, checkWarning, "a certificate expires in 20 days"},
		"certificate_now":     {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: -1, CADaysLeft: 900} }, 1, checkCritical, "a certificate expires in 0 days"},
		"certificate_fresh":   {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: 300, CADaysLeft: 900} }, 1, checkOK, ""},
		"quarantined":         {func(s *api.Status) { s.Audit.Quarantined = []api.Quarantine{{Worker: "w"}} }, 1, checkWarning, "1 worker quarantined"},
		"paused":              {func(s *api.Status) { s.Fleet = api.FleetStatus{Leader: true, Paused: "an operator asked for it"} }, 1, checkWarning, "launches are paused"},
		"programs":            {func(s *api.Status) { s.Alarms, s.ProgramConflicts = 1, []string{"v@1"} }, 1, checkCritical, "alarm: v@1 was registered as two"},
		"unconfined": {func(s *api.Status) {
			s.Unconfined = []api.Unconfined{{Cause: "kernel.apparmor_restrict_unprivileged_userns", Workers: 2}}
		}, 1, checkWarning, "without a sandbox on 2 workers: sysctl kernel.apparmor_restrict_unprivileged_userns"},
		"the_gravest_first": {func(s *api.Status) { s.Peer.LagSeconds, s.Peer.UnderReplicated, s.Alarms = 6, 1, 1 }, 1, checkCritical, "1 conflicting value detected; node b is still"},
	} {
		t.Run(name, func(t *testing.T) {
			s := well
			row.ill(&s)
			got := check(s, 10*time.Minute, 5*time.Second, row.nodes)
			if got.Code != row.code || got.State != checkWords[row.code] || !strings.Contains(got.Said, row.says) || (len(got.Problems) > 0) != (row.code > 0) {
				t.Errorf("check = %+v, want %s with %q", got, checkWords[row.code], row.says)
			}
		})
	}
}

func TestUnknownTwins(t *testing.T) {
	app := testApp()
	for env, want := range map[string]string{
		"WORKMANAGER_NODE=x": "", "NODE=x": "", "WORKMANAGER_E2E_SEED=1": "", "WORKMANAGER_DATA_DIR=x": "", "WORKMANAGER_CA=": "",
		"WORKMANAGER_NODES=x":      "unknown environment variable WORKMANAGER_NODES (did you mean WORKMANAGER_NODE?)",
		"WORKMANAGER_DATADIR=":     "unknown environment variable WORKMANAGER_DATADIR (did you mean WORKMANAGER_DATA_DIR?)",
		"WORKMANAGER_NO_SUCH=5=5":  "unknown environment variable WORKMANAGER_NO_SUCH",
		"WORKMANAGER_LOGG_LEVEL=x": "unknown environment variable WORKMANAGER_LOGG_LEVEL (did you mean WORKMANAGER_LOG_LEVEL?)",
	} {
		got := ""
		if list := unknownTwins([]string{env, "PATH=x"}, app.Commands); len(list) > 0 {
			got = unknownSaid(list)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", env, got, want)
		}
	}
}
