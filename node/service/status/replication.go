package status

import (
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

// InFlight is how long a row may be missing at the peer while the two nodes still count as in sync. Under load,
// some rows are always in transit.
const InFlight = time.Second

// Apart lists the reasons why the nodes are not in sync, so that some rows may be on a single disk and stopping a node
// is unsafe. An empty list means that both nodes have every row older than inFlight. status --check, doctor, the
// dashboard, scripts/setup.sh and /readyz all rely on this function.
func Apart(s *api.Status, inFlight time.Duration) []string {
	// UnderReplicated counts rows missing at the peer, and Behind rows missing here. Arriving counts jobs whose input
	// or output is missing here. Complete means that this node has read all the peer's rows since starting, Refilling
	// that all are being read again. PeerArriving and PeerComplete are the same in the other direction.
	p := &s.Peer
	if p.Session == api.SessionNone {
		return nil // configured as a single node
	}
	if hasNeverConnected(p) {
		return []string{"no peer has ever connected: every job is on this node's disk only"}
	}

	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	name := PeerName(p)
	copies := describeCopies(p)
	lagging := func(rows int64, complete bool, seconds float64) bool {
		return rows > 0 && (!complete || time.Duration(seconds*float64(time.Second)) > inFlight)
	}

	switch {
	case p.Refused != "":
		add("replication with %s is refused: %s; %s", name, p.Refused, copies)
	case p.Session == "down" && p.Since != nil:
		add("%s has been down for %s; %s", name, formatAge(s.Now.Sub(*p.Since)), copies)
	case p.Session == "down":
		add("%s is down; %s", name, copies)
	case p.Session == "connected":
		add("replication with %s works in one direction only; %s", name, copies)
	case lagging(p.PeerArriving, p.PeerComplete, p.PeerArrivingSeconds):
		add("%s is still fetching inputs and outputs from this node; %s", name, copies)
	case !p.PeerComplete || lagging(p.UnderReplicated, p.PeerComplete, p.LagSeconds):
		add("%s is still reading the jobs of this node; %s", name, copies)
	case p.Session == "catchup":
		add("%s is catching up; %s", name, copies)
	}

	if p.Stale != "" {
		add("%s", p.Stale)
	}

	isIncomplete := !p.Complete || p.Refilling
	isCopying := isIncomplete && p.Behind > 0
	switch {
	case p.Stale != "" && !isCopying: // the Stale message above is enough
	case lagging(p.Arriving, p.Complete, p.ArrivingSeconds):
		why := ""
		if p.ArrivingError != "" {
			why = " (" + p.ArrivingError + ")"
		}
		add("this node is still fetching the inputs or outputs of %s from %s%s", jobs.Plural(p.Arriving, "job"), name, why)
	case !p.Complete && !p.Refilling && p.Behind == 0:
		add("this node has not caught up with %s since starting, so some jobs may be missing here", name)
	case isIncomplete || lagging(p.Behind, p.Complete, p.BehindSeconds):
		add("this node is still copying jobs from %s: up to %s left", name, jobs.Plural(p.Behind, "row"))
	}

	return out
}

func hasNeverConnected(p *api.PeerStatus) bool {
	return p.Session == "down" && p.Node == "" && p.Refused == ""
}

// describeCopies reports how many jobs the peer may lack, or have only in an earlier state.
func describeCopies(p *api.PeerStatus) string {
	if p.Awaited {
		return "this node waits for it, and its figures may be old"
	}
	if n := p.UnderReplicated + p.PeerArriving; n > 0 {
		return "the latest state of up to " + jobs.Plural(n, "job") + " may be on this node's disk only"
	}
	return "all jobs of this node are on both disks"
}

// PeerName returns "node NAME", or "the peer" until the name is known.
func PeerName(p *api.PeerStatus) string {
	if p.Node == "" {
		return "the peer"
	}
	return "node " + p.Node
}

// DescribeSkew describes the offset of a clock from this node's clock.
func DescribeSkew(seconds float64) string {
	d := display.Seconds(seconds)
	switch {
	case d.Abs() < 50*time.Millisecond: // as on the dashboard
		return "in sync"
	case d > 0:
		return display.Duration(d) + " ahead"
	}
	return display.Duration(-d) + " behind"
}
