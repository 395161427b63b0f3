package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/service/status"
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
	status.Thresholds
	MinNodes   int  // that must be up
	NamesNodes bool // a node's problem begins with its name
}

// CheckHealth evaluates the statuses of one or both nodes. The first status supplies the figures, and the number of
// nodes that are up: two nodes that cannot reach each other count as one.
func CheckHealth(statuses []api.Status, check HealthCheck) Health {
	first := &statuses[0]
	var problems []*status.Problem
	isPeerUp := first.Peer.Heard || first.Peer.Session == "sync" || first.Peer.Session == "catchup"
	if check.MinNodes > 1 && !isPeerUp {
		problems = append(problems, &status.Problem{Severity: status.Critical, Brief: fmt.Sprintf("only 1 of %d nodes is up", check.MinNodes)})
	}
	for _, s := range statuses {
		for _, p := range status.Problems(&s, check.Thresholds) {
			if !p.IsInCheck() {
				continue
			}
			if check.NamesNodes && !p.OfQueue {
				p.Brief = "node " + s.Node + ": " + p.Brief
			}
			problems = append(problems, p)
		}
	}

	slices.SortStableFunc(problems, func(a, b *status.Problem) int { return int(b.Severity - a.Severity) })
	h := Health{Problems: []string{}}
	for _, p := range dropRepeats(problems) {
		h.Problems = append(h.Problems, p.Brief)
		h.Code = max(h.Code, int(p.Severity))
	}
	h.State = healthStates[h.Code]
	h.Summary = strings.Join(append(h.Problems, describeFigures(first)), "; ")
	return h
}

// AddFailures adds the error of each address that gave no status. The summary begins with them.
func (h *Health) AddFailures(failures []error) {
	var summary []string
	for _, err := range failures {
		summary = append(summary, err.Error())
		switch {
		case IsCertificateExpired(err):
			h.Code = HealthCritical
			h.Problems = slices.Insert(h.Problems, 0, err.Error())
		case isTLSOrTokenFailure(err):
			h.Code = max(h.Code, HealthWarning)
			h.Problems = append(h.Problems, err.Error())
		}
	}

	if h.Summary != "" {
		summary = append(summary, h.Summary)
	}
	h.State, h.Summary = healthStates[h.Code], strings.Join(summary, "; ")
}

// IsCertificateExpired reports whether a request failed because a server's certificate or its CA has expired.
func IsCertificateExpired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired && time.Now().After(invalid.Cert.NotAfter)
}

func isTLSOrTokenFailure(err error) bool {
	switch jobs.CodeOf(err) {
	case jobs.CodeAuth, jobs.CodeForbidden, jobs.CodeMalformed: // a node with TLS answers plain HTTP with 400
		return true
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return e.Op == "remote error" || e.Op == "local error" // an alert of crypto/tls
	}

	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, isGarbled := errors.AsType[tls.RecordHeaderError](err)
	return isUnverified || isGarbled || errors.Is(err, http.ErrSchemeMismatch)
}

// dropRepeats keeps only the first report of each problem of the whole queue.
func dropRepeats(problems []*status.Problem) (kept []*status.Problem) {
	isListed := map[string]bool{}
	for _, p := range problems {
		if key := p.Code + " " + p.Key; !p.OfQueue || !isListed[key] {
			isListed[key] = true
			kept = append(kept, p)
		}
	}
	return kept
}

func describeFigures(s *api.Status) string {
	all := s.AllJobs()
	queued := jobs.Plural(all.Queued, "job") + " queued"
	if n := s.AllKinds.Delayed; n > 0 {
		queued += " (" + jobs.Commas(n) + " delayed)"
	}
	return fmt.Sprintf("node %s, %s, %d leased, %s", s.Node, queued, all.Leased, status.DescribeWorkers(s))
}
