package doctor

import (
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/keys"
	"workmanager/node/status"
	"workmanager/node/worker"
	"workmanager/web/api"
)

// The exit codes of monitoring systems such as Nagios.
const (
	HealthOK = iota
	HealthWarning
	HealthCritical
	HealthUnknown
)

var healthStates = []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}

// Health is the result of 'workmanager status --check'.
type Health struct {
	State    string   `json:"state"` // OK, WARNING, CRITICAL or UNKNOWN
	Code     int      `json:"code"`
	Problems []string `json:"problems"` // critical problems first
	Summary  string   `json:"said"`     // the problems and the main figures in one line
}

// UnknownHealth returns the result for a node whose status could not be read.
func UnknownHealth(err error) Health {
	return Health{State: healthStates[HealthUnknown], Code: HealthUnknown, Problems: []string{err.Error()}, Summary: err.Error()}
}

// CheckHealth evaluates a node's status. maxQueueAge limits how long a job may be queued (0 means no limit), maxLag
// limits the replication lag, and nodes is the number of nodes that must be up.
func CheckHealth(s api.Status, maxQueueAge, maxLag time.Duration, nodes int) Health {
	critical, warnings := []string{}, []string{}
	addIf := func(list *[]string, isTrue bool, format string, args ...any) {
		if isTrue {
			*list = append(*list, fmt.Sprintf(format, args...))
		}
	}
	up := 1
	if s.Peer.Heard || s.Peer.Session == "sync" || s.Peer.Session == "catchup" {
		up = 2 // the peer has just responded, or replication is running
	}
	open := s.Queued + s.Leased
	addIf(&critical, !s.Writable, "new jobs are refused: %s", s.WriteProblem)
	addIf(&critical, s.ValueAlarms() > 0, "%s detected", jobs.Plural(s.ValueAlarms(), "conflicting value"))
	for _, kind := range s.ProgramConflicts {
		critical = append(critical, "alarm: "+jobs.DescribeConflict(kind))
	}
	addIf(&critical, s.Peer.Compare.Alarms > 0, "%s damaged", jobs.Plural(s.Peer.Compare.Alarms, "row"))
	addIf(&critical, status.BlobAlarm(&s) != "", "%s", status.BlobAlarm(&s))
	addIf(&critical, open > 0 && s.Workers == 0, "%s and no hash worker", jobs.Plural(open, "hash job"))
	addIf(&critical, up < nodes, "only %d of %d nodes is up", up, nodes)
	if c := s.Certificate; c != nil {
		left := min(c.DaysLeft, c.CADaysLeft)
		if days, isSoon := apiDaysLeft(&s); isSoon {
			left = min(left, days)
		}
		list := &warnings
		if left < 7 {
			list = &critical
		}
		addIf(list, left < WarnDays, "a certificate %s", describeExpiry(left))
	}
	if at := s.AllKinds.UnservedSince; at != nil && maxQueueAge > 0 {
		age := s.Now.Sub(*at)
		addIf(&warnings, age > maxQueueAge, "%s without a worker for %s", jobs.Plural(s.AllKinds.Unserved, "program job"), display.Duration(age))
	}
	addIf(&warnings, s.AllKinds.RefusedOutputs > 0, "no space for the output of %s: free disk space or raise --max-content-bytes", jobs.Plural(s.AllKinds.RefusedOutputs, "job"))
	addIf(&warnings, s.AllKinds.SetAside > 0, "%s set aside for failing jobs that succeed on other workers", jobs.Plural(s.AllKinds.SetAside, "worker"))
	if at := s.OldestQueuedAt; at != nil && maxQueueAge > 0 {
		age := s.Now.Sub(*at)
		addIf(&warnings, age > maxQueueAge, "the oldest job has been queued for %s", display.Duration(age))
	}
	warnings = append(warnings, status.Apart(&s, maxLag)...) // why some rows may be on one disk only
	addIf(&warnings, display.Seconds(s.Peer.SkewSeconds).Abs() >= FailSkew, "the clocks of the two nodes differ by %s", display.Duration(display.Seconds(s.Peer.SkewSeconds).Abs()))
	addIf(&warnings, len(s.Audit.Quarantined) > 0, "%s quarantined", jobs.Plural(len(s.Audit.Quarantined), "worker"))
	addIf(&warnings, s.Fleet.Paused != "", "launches are paused: %s", s.Fleet.Paused)
	if w := s.SpaceWarning; w != nil {
		warnings = append(warnings, fmt.Sprintf("%s (%s)", w.Problem, w.Advice))
	}
	for _, stranded := range s.Stranded {
		warnings = append(warnings, fmt.Sprintf("%s (%s)", DescribeStranded(stranded), stranded.Advice))
	}
	for _, u := range s.Unconfined { // why workers run programs without a sandbox
		warnings = append(warnings, fmt.Sprintf("%s (%s)", DescribeUnconfined(u), worker.SandboxHint(u.Cause)))
	}
	code := HealthOK
	switch {
	case len(critical) > 0:
		code = HealthCritical
	case len(warnings) > 0:
		code = HealthWarning
	}
	problems := append(critical, warnings...)
	all := s.AllJobs()
	queued := jobs.Plural(all.Queued, "job") + " queued"
	if n := s.AllKinds.Delayed; n > 0 {
		queued += " (" + jobs.Commas(n) + " delayed)"
	}
	figures := fmt.Sprintf("node %s, %s, %d leased, %s", s.Node, queued, all.Leased, status.DescribeWorkers(&s))
	return Health{State: healthStates[code], Code: code, Problems: problems, Summary: strings.Join(append(problems, figures), "; ")}
}

// CertificateProblems returns a sentence for each certificate that expires soon.
func CertificateProblems(s api.Status) []string {
	c := s.Certificate
	if c == nil {
		return nil
	}
	var out []string
	if c.DaysLeft < WarnDays {
		out = append(out, fmt.Sprintf("The certificate of %s %s, on %s: workmanager init --renew.", s.Node, describeExpiry(c.DaysLeft), c.ExpiresAt.Format(time.DateOnly)))
	}
	if c.CADaysLeft < WarnDays {
		out = append(out, fmt.Sprintf("The certificate authority of the pair %s, on %s: create new keys.", describeExpiry(c.CADaysLeft), c.CAExpiresAt.Format(time.DateOnly)))
	}
	if days, isSoon := apiDaysLeft(&s); isSoon {
		out = append(out, fmt.Sprintf("The API certificate of %s %s, on %s: %s.", s.Node, describeExpiry(days), c.APIExpiresAt.Format(time.DateOnly), renewAPIFix))
	}
	return out
}

func describeExpiry(daysLeft int) string {
	if daysLeft < 0 {
		return "has expired"
	}
	return "expires in " + jobs.Plural(daysLeft, "day")
}

const renewAPIFix = "replace the files of --api-cert and --api-key"

// apiDaysLeft returns the days until the API certificate of a node with TLS expires, and whether that
// deserves a warning.
func apiDaysLeft(s *api.Status) (days int, isSoon bool) {
	at := s.Certificate.APIExpiresAt
	days = keys.DaysLeft(at, s.Now)
	return days, !at.IsZero() && days < keys.APIWarnDays
}
