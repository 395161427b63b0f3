package doctor

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/status"
	"workmanager/web/api"
)

// Thresholds and descriptions shared by 'workmanager status' and doctor.
const (
	// WarnDays is the number of days before a certificate expires at which warnings begin.
	WarnDays = 30
	// criticalDays is the number below which status --check is critical.
	criticalDays = 7
	// warnSkew is the smallest clock difference to warn about.
	warnSkew = 500 * time.Millisecond
	// FailSkew is the clock difference at which displayed times, retention and token expiry go wrong.
	FailSkew = 30 * time.Second
)

// PeerProblems returns a sentence for each problem in the replication with the peer.
func PeerProblems(s api.Status) []string {
	peer := s.Peer
	name := cmp.Or(peer.Node, "the peer")
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	for _, why := range status.Apart(&s, status.InFlight) { // why the nodes are out of sync, beyond normal lag
		add("%s.", strings.ToUpper(why[:1])+why[1:])
	}
	if c := peer.Compare; c.Alarms > 0 {
		add("ALARM: %s damaged, or different at the two nodes again after a repair; see the node's log.", jobs.Plural(c.Alarms, "job"))
	}
	if c := peer.Compare; c.Error != "" {
		add("The last comparison of the two nodes failed: %s.", c.Error)
	}
	if d := display.Seconds(peer.SkewSeconds); d.Abs() >= warnSkew && peer.Session != "down" {
		add("The clock of %s is %s.", name, DescribeSkew(peer.SkewSeconds))
	}
	return out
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

// DescribeUnconfined returns a sentence about workers that lack a sandbox for registered programs, the programs
// that an operator has stored at the nodes. If u.Fleet is set, they are the workers that the node starts on its own machine.
func DescribeUnconfined(u api.Unconfined) string {
	where := jobs.Plural(u.Workers, "worker")
	if u.Fleet {
		where = "the workers of --fleet process"
	}
	text := "registered programs run without a sandbox on " + where
	if u.Cause != api.CauseOther {
		text += fmt.Sprintf(": sysctl %s forbids user namespaces", u.Cause)
	}
	return text
}

// DescribeStranded describes due jobs for which the fleet launches no worker.
func DescribeStranded(s api.Stranded) string {
	text := fmt.Sprintf("%s without a worker, and the fleet launches none because of %s", jobs.Plural(s.Jobs, "due job"), s.Cause)
	if s.Program != "" {
		text += ", " + s.Program
	}
	return text
}
