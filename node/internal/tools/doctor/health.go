package doctor

import (
	"fmt"
	"slices"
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

// HealthCheck has the settings of CheckHealth.
type HealthCheck struct {
	MaxQueueAge time.Duration // how long a job may be queued; 0 means no limit
	MaxLag      time.Duration // of the replication
	MinNodes    int           // that must be up
	NamesNodes  bool          // a node's problem begins with its name
}

// CheckHealth evaluates the statuses of one or both nodes. The first status supplies the figures, and the number of
// nodes that are up: two nodes that cannot reach each other count as one.
func CheckHealth(statuses []api.Status, check HealthCheck) Health {
	first := &statuses[0]
	found := findings{HealthCheck: check}
	isPeerUp := first.Peer.Heard || first.Peer.Session == "sync" || first.Peer.Session == "catchup"
	if check.MinNodes > 1 && !isPeerUp {
		found.add(HealthCritical, "nodes", "only 1 of %d nodes is up", check.MinNodes)
	}
	for i := range statuses {
		found.node = statuses[i].Node
		found.checkNode(&statuses[i])
		found.checkCertificates(&statuses[i])
		found.checkQueue(&statuses[i])
	}

	slices.SortStableFunc(found.problems, func(a, b problem) int { return b.code - a.code })
	h := Health{Problems: []string{}}
	isListed := map[string]bool{}
	for _, p := range found.problems {
		if p.subject == ofNode || !isListed[p.subject] {
			isListed[p.subject] = true
			h.Problems = append(h.Problems, p.text)
			h.Code = max(h.Code, p.code)
		}
	}
	h.State = healthStates[h.Code]
	h.Summary = strings.Join(append(h.Problems, describeFigures(first)), "; ")
	return h
}

// NodeProblems returns a node's own problems, and not the whole queue's.
func NodeProblems(s *api.Status) (texts []string) {
	found := findings{HealthCheck: HealthCheck{MaxLag: status.InFlight}}
	found.checkNode(s)
	found.checkCertificates(s)
	for _, p := range found.problems {
		if p.subject == ofNode {
			texts = append(texts, p.text)
		}
	}
	return texts
}

func describeFigures(s *api.Status) string {
	all := s.AllJobs()
	queued := jobs.Plural(all.Queued, "job") + " queued"
	if n := s.AllKinds.Delayed; n > 0 {
		queued += " (" + jobs.Commas(n) + " delayed)"
	}
	return fmt.Sprintf("node %s, %s, %d leased, %s", s.Node, queued, all.Leased, status.DescribeWorkers(s))
}

type problem struct {
	code int
	// subject identifies a problem of the whole queue, which the nodes may report with different figures. It is ofNode
	// for any other.
	subject string
	text    string
}

const ofNode = ""

// findings collects the problems of a HealthCheck.
type findings struct {
	HealthCheck
	node     string // whose status is being checked
	problems []problem
}

func (f *findings) add(code int, subject, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if subject == ofNode && f.NamesNodes {
		text = "node " + f.node + ": " + text
	}
	f.problems = append(f.problems, problem{code, subject, text})
}

func (f *findings) checkNode(s *api.Status) {
	if !s.Writable {
		f.add(HealthCritical, ofNode, "new jobs are refused: %s", s.WriteProblem)
	}
	if n := s.ValueAlarms(); n > 0 {
		f.add(HealthCritical, ofNode, "%s detected", jobs.Plural(n, "conflicting value"))
	}
	if n := s.Peer.Compare.Alarms; n > 0 {
		f.add(HealthCritical, ofNode, "%s damaged", jobs.Plural(n, "row"))
	}
	if alarm := status.BlobAlarm(s); alarm != "" {
		f.add(HealthCritical, ofNode, "%s", alarm)
	}

	if n := s.AllKinds.RefusedOutputs; n > 0 {
		f.add(HealthWarning, ofNode, "no space for the output of %s: free disk space or raise --max-content-bytes", jobs.Plural(n, "job"))
	}
	for _, why := range status.Apart(s, f.MaxLag) { // why some rows may be on one disk only
		f.add(HealthWarning, ofNode, "%s", why)
	}
	if w := s.SpaceWarning; w != nil {
		f.add(HealthWarning, ofNode, "%s (%s)", w.Problem, w.Advice)
	}
}

// checkCertificates reports the certificate that expires first.
func (f *findings) checkCertificates(s *api.Status) {
	c := s.Certificate
	if c == nil {
		return
	}
	left, subject := c.DaysLeft, ofNode
	if days, isSoon := apiDaysLeft(s); isSoon {
		left = min(left, days)
	}
	if c.CADaysLeft <= left {
		left, subject = c.CADaysLeft, "authority"
	}

	switch {
	case left < criticalDays:
		f.add(HealthCritical, subject, "a certificate %s", describeExpiry(left))
	case left < WarnDays:
		f.add(HealthWarning, subject, "a certificate %s", describeExpiry(left))
	}
}

func (f *findings) checkQueue(s *api.Status) {
	for _, kind := range s.ProgramConflicts {
		f.add(HealthCritical, "conflict "+kind, "alarm: %s", jobs.DescribeConflict(kind))
	}
	if open := s.Queued + s.Leased; open > 0 && s.Workers == 0 {
		f.add(HealthCritical, "hash workers", "%s and no hash worker", jobs.Plural(open, "hash job"))
	}

	isOld := func(at *time.Time) bool { return at != nil && f.MaxQueueAge > 0 && s.Now.Sub(*at) > f.MaxQueueAge }
	if at := s.AllKinds.UnservedSince; isOld(at) {
		f.add(HealthWarning, "unserved", "%s without a worker for %s", jobs.Plural(s.AllKinds.Unserved, "program job"), display.Duration(s.Now.Sub(*at)))
	}
	if at := s.OldestQueuedAt; isOld(at) {
		f.add(HealthWarning, "oldest", "the oldest job has been queued for %s", display.Duration(s.Now.Sub(*at)))
	}
	if skew := display.Seconds(s.Peer.SkewSeconds).Abs(); skew >= FailSkew {
		f.add(HealthWarning, "clocks", "the clocks of the two nodes differ by %s", display.Duration(skew))
	}

	if n := s.AllKinds.SetAside; n > 0 {
		f.add(HealthWarning, "set aside", "%s set aside for failing jobs that succeed on other workers", jobs.Plural(n, "worker"))
	}
	if n := len(s.Audit.Quarantined); n > 0 {
		f.add(HealthWarning, "quarantined", "%s quarantined", jobs.Plural(n, "worker"))
	}
	if s.Fleet.Paused != "" {
		f.add(HealthWarning, "paused", "launches are paused: %s", s.Fleet.Paused)
	}
	for _, x := range s.Stranded {
		f.add(HealthWarning, "stranded "+x.Program+x.Advice, "%s (%s)", DescribeStranded(x), x.Advice)
	}
	for _, u := range s.Unconfined {
		f.add(HealthWarning, fmt.Sprint("unconfined ", u.Cause, u.Fleet), "%s (%s)", DescribeUnconfined(u), worker.SandboxHint(u.Cause))
	}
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
