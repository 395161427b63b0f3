package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/node/service/status"
	"workmanager/web/api"
)

// queueProblems are the rows of TestCheckHealth that concern the whole queue.
var queueProblems = strings.Fields("no_worker old clocks authority quarantined paused paused_follower programs stranded unconfined set_aside unserved")

func TestCheckHealth(t *testing.T) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	healthy := api.Status{Now: now, Node: "a", Writable: true, Workers: 2, Queued: 3, Peer: api.PeerStatus{Node: "b", Session: "sync", Heard: true, Complete: true, PeerComplete: true}}
	for name, row := range map[string]struct {
		change func(*api.Status)
		nodes  int
		code   int
		want   string
	}{
		"healthy":         {func(*api.Status) {}, 2, HealthOK, "node a, 3 jobs queued, 0 leased, 2 cores for hash jobs"},
		"alone_by_choice": {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "none"} }, 1, HealthOK, ""},
		"disk_full": {func(s *api.Status) {
			s.Writable, s.WriteProblem, s.WriteProblemCode = false, "the disk is full", "disk_full"
		}, 1, HealthCritical, "new jobs are refused: the disk is full"},
		"alarm":             {func(s *api.Status) { s.Alarms = 1 }, 1, HealthCritical, "1 conflicting value detected"},
		"damaged":           {func(s *api.Status) { s.Peer.Compare.Alarms = 2 }, 1, HealthCritical, "2 rows damaged"},
		"no_worker":         {func(s *api.Status) { s.Workers = 0 }, 1, HealthCritical, "3 hash jobs and no hash worker"},
		"no_worker_no_work": {func(s *api.Status) { s.Workers, s.Queued = 0, 0 }, 1, HealthOK, ""},
		"peer_down":         {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "down"} }, 1, HealthWarning, "no peer has ever connected"},
		"peer_refills": {func(s *api.Status) { s.Peer.PeerComplete, s.Peer.UnderReplicated = false, 98_000 }, 2, HealthWarning,
			"node b is still reading the jobs of this node; the latest state of up to 98,000 jobs may be on this node's disk only"},
		"refills":             {func(s *api.Status) { s.Peer.Refilling, s.Peer.Behind = true, 98_000 }, 2, HealthWarning, "up to 98,000 rows left"},
		"in_flight":           {func(s *api.Status) { s.Peer.UnderReplicated, s.Peer.Behind, s.Peer.LagSeconds = 40, 40, .2 }, 2, HealthOK, ""},
		"one_way":             {func(s *api.Status) { s.Peer.Session = "connected" }, 2, HealthWarning, "in one direction only"},
		"peer_down_two_asked": {func(s *api.Status) { s.Peer = api.PeerStatus{Session: "down"} }, 2, HealthCritical, "only 1 of 2 nodes is up"},
		"old":                 {func(s *api.Status) { at := now.Add(-11 * time.Minute); s.OldestQueuedAt = &at }, 1, HealthWarning, "the oldest job has been queued for 11m00s"},
		"not_so_old":          {func(s *api.Status) { at := now.Add(-9 * time.Minute); s.OldestQueuedAt = &at }, 1, HealthOK, ""},
		"lag":                 {func(s *api.Status) { s.Peer.LagSeconds, s.Peer.UnderReplicated = 6, 1 }, 1, HealthWarning, "up to 1 job may be on this node's disk only"},
		"clocks":              {func(s *api.Status) { s.Peer.SkewSeconds = -31 }, 1, HealthWarning, "the clocks of the two nodes differ by 31s"},
		"certificate":         {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: 20, CADaysLeft: 900} }, 1, HealthWarning, "a certificate expires in 20 days"},
		"certificate_now":     {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: -1, CADaysLeft: 900} }, 1, HealthCritical, "a certificate has expired"},
		"api_certificate": {func(s *api.Status) {
			s.Certificate = &api.CertificateStatus{DaysLeft: 300, CADaysLeft: 900, APIExpiresAt: s.Now.AddDate(0, 0, 10)}
		}, 1, HealthWarning, "a certificate expires in 10 days"},
		"api_renewal_due": {func(s *api.Status) {
			s.Certificate = &api.CertificateStatus{DaysLeft: 300, CADaysLeft: 900, APIExpiresAt: s.Now.AddDate(0, 0, 29)}
		}, 1, HealthOK, ""},
		"certificate_fresh": {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: 300, CADaysLeft: 900} }, 1, HealthOK, ""},
		"quarantined":       {func(s *api.Status) { s.Audit.Quarantined = []api.Quarantine{{Worker: "w"}} }, 1, HealthWarning, "1 worker quarantined"},
		"paused":            {func(s *api.Status) { s.Fleet = api.FleetStatus{Leader: true, Paused: "an operator asked for it"} }, 1, HealthWarning, "launches are paused"},
		"paused_follower":   {func(s *api.Status) { s.Fleet.Paused = api.PausedForNow }, 1, HealthWarning, "launches are paused"},
		"programs":          {func(s *api.Status) { s.Alarms, s.ProgramConflicts = 1, []string{"v@1"} }, 1, HealthCritical, "alarm: v@1 was registered as two"},
		"space": {func(s *api.Status) {
			s.SpaceWarning = &api.SpaceWarning{Problem: "no room", Advice: "enlarge the disk"}
		}, 1, HealthWarning, "no room (enlarge the disk)"},
		"stranded": {func(s *api.Status) {
			s.Stranded = []api.Stranded{{Jobs: 2, Cause: "a blocked version", Program: "app@1", Advice: "Add another."}}
		}, 1, HealthWarning, "2 due jobs without a worker, and the fleet launches none because of a blocked version, app@1 (Add another.)"},
		"unconfined": {func(s *api.Status) {
			s.Unconfined = []api.Unconfined{{Cause: "kernel.apparmor_restrict_unprivileged_userns", Fleet: true}}
		}, 1, HealthWarning, "no sandbox on the workers of --fleet process: sysctl kernel.apparmor_restrict_unprivileged_userns"},
		"authority":      {func(s *api.Status) { s.Certificate = &api.CertificateStatus{DaysLeft: 2, CADaysLeft: 2} }, 1, HealthCritical, "a certificate expires in 2 days"},
		"blobs":          {func(s *api.Status) { s.Content = &api.ContentStatus{LostJobs: 1} }, 1, HealthCritical, "1 job lost an input or output"},
		"outputs":        {func(s *api.Status) { s.AllKinds.RefusedOutputs = 1 }, 1, HealthWarning, "no space for the output of 1 job"},
		"set_aside":      {func(s *api.Status) { s.AllKinds.SetAside = 1 }, 1, HealthWarning, "1 worker set aside"},
		"unserved":       {func(s *api.Status) { s.AllKinds.Unserved, s.AllKinds.UnservedSince = 1, new(now.Add(-time.Hour)) }, 1, HealthWarning, "1 program job without a worker"},
		"critical_first": {func(s *api.Status) { s.Peer.LagSeconds, s.Peer.UnderReplicated, s.Alarms = 6, 1, 1 }, 1, HealthCritical, "1 conflicting value detected; node b is still"},
	} {
		t.Run(name, func(t *testing.T) {
			s := healthy
			row.change(&s)
			check := HealthCheck{Thresholds: status.Thresholds{MaxQueueAge: 10 * time.Minute, MaxLag: 5 * time.Second}, MinNodes: row.nodes}
			got := CheckHealth([]api.Status{s}, check)
			if got.Code != row.code || got.State != healthStates[row.code] || !strings.Contains(got.Summary, row.want) || (len(got.Problems) > 0) != (row.code > 0) {
				t.Errorf("CheckHealth() = %+v, want %s with %q", got, healthStates[row.code], row.want)
			}

			// Only the first node counts the nodes that are up.
			check.MinNodes = 1
			alone := CheckHealth([]api.Status{s}, check)
			want, copies := alone.Problems, 1
			if !slices.Contains(queueProblems, name) {
				copies = 2
				for i := range want {
					want[i] = "node second: " + want[i]
				}
			}
			check.NamesNodes = true
			second := s
			second.Node = "second"
			if got := CheckHealth([]api.Status{healthy, second}, check); got.Code != alone.Code || !slices.Equal(got.Problems, want) {
				t.Errorf("at the second node alone: got %+v, want %s with %q", got, alone.State, want)
			}

			second.Now = now.Add(time.Second)
			if got := CheckHealth([]api.Status{s, second}, check); len(got.Problems) != copies*len(want) {
				t.Errorf("at both nodes: got %q, want each problem %d times", got.Problems, copies)
			}
		})
	}
}
