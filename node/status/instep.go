package status

import (
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// InFlight is how long a row of a pair in step may be on one disk only: while jobs
// arrive, some are always being replicated.
const InFlight = time.Second

// Apart returns why the peer of a node must not be stopped now, a reason each: some rows
// are, or may be, on one disk only. An empty list means that every row of both nodes is
// on two disks, except for those younger than inFlight. Everything that reports whether a
// pair is in step uses it: status --check, doctor, the dashboard, scripts/setup.sh and
// /readyz.
func Apart(s *api.Status, inFlight time.Duration) []string {
	p := &s.Peer
	if p.Session == api.SessionNone {
		return nil // it runs alone by choice
	}
	if p.Session == "down" && p.Node == "" && p.Refused == "" {
		return []string{"no other node has ever answered: every job is on this node's disk only"}
	}
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	name := "the other node"
	if p.Node != "" {
		name = "node " + p.Node
	}
	copies := "all jobs of this node are on both disks"
	if n := p.UnderReplicated + p.PeerArriving; n > 0 {
		copies = "up to " + jobs.Plural(n, "job") + " may be on this node's disk only"
	}
	lagging := func(rows int64, complete bool, seconds float64) bool {
		return rows > 0 && (!complete || time.Duration(seconds*float64(time.Second)) > inFlight)
	}
	switch {
	case p.Refused != "":
		add("%s and this node do not talk: %s; %s", name, p.Refused, copies)
	case p.Session == "down" && p.Since != nil:
		add("%s has not answered for %s; %s", name, formatAge(s.Now.Sub(*p.Since)), copies)
	case p.Session == "down":
		add("%s does not answer; %s", name, copies)
	case p.Session == "connected":
		add("only one of the two directions between %s and this node works; %s", name, copies)
	case lagging(p.PeerArriving, p.PeerComplete, p.PeerArrivingSeconds):
		add("%s is still fetching inputs and outputs from this node; %s", name, copies)
	case !p.PeerComplete || lagging(p.UnderReplicated, p.PeerComplete, p.LagSeconds):
		add("%s is still reading the jobs of this node; %s", name, copies)
	case p.Session == "catchup":
		add("%s is catching up; %s", name, copies)
	}
	switch {
	case lagging(p.Arriving, p.Complete, p.ArrivingSeconds):
		why := ""
		if p.ArrivingError != "" {
			why = " (" + p.ArrivingError + ")"
		}
		add("the inputs or outputs of %s are on the disk of %s only, and still on their way here%s", jobs.Plural(p.Arriving, "job"), name, why)
	case !p.Complete && !p.Refilling && p.Behind == 0:
		add("not all jobs of %s may be on this node: they were not read to their end since it started", name)
	case !p.Complete || p.Refilling || lagging(p.Behind, p.Complete, p.BehindSeconds):
		add("the copy of %s's jobs on this node is not complete: up to %s to go", name, jobs.Plural(p.Behind, "row"))
	}
	return out
}
