package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
	"workmanager/node/internal/display"
	"workmanager/node/service/keys"
	"workmanager/web/api"
)

const (
	// WarnDays is the number of days before a certificate expires at which warnings begin.
	WarnDays     = 30
	criticalDays = 7
	// WarnSkew is the smallest clock difference to warn about.
	WarnSkew = 500 * time.Millisecond
	// FailSkew is the clock difference at which displayed times, retention and token expiry go wrong.
	FailSkew = 30 * time.Second
	// workerGrace is how long a fleet that is able to launch may take to bring a worker. Until then, hash jobs
	// without a worker raise no alarm, so that the fleet can scale from zero.
	workerGrace      = 5 * time.Minute
	shownQuarantines = 5

	RenewAPIAdvice = "replace the files of --api-cert and --api-key"
	SpotAdvice     = "check the account's policies, Spot quota and service-linked role for Spot, or remove --spot at both nodes"

	// singleNodePage has the steps for a node whose peer will not return.
	singleNodePage = "/docs/operations#return-to-one-node"
	// storageAdvice is for a node that cannot store although it has room.
	storageAdvice = "check that the node's disk responds, and that its database and blobs are in place and writable; its log has the details"
)

// Problem is a condition that needs an operator's attention. Its texts are clauses; see Sentence.
type Problem struct {
	Rule
	Code   string
	Key    string // distinguishes the causes that share a code
	Text   string
	Advice string
	Brief  string // replaces Text and Advice in the line of status --check; "" if another problem's covers it
}

// IsInCheck reports whether status --check lists the problem.
func (p *Problem) IsInCheck() bool { return p.Severity > Notice && p.Brief != "" }

// Thresholds are the limits that the user of status --check may set.
type Thresholds struct {
	MaxQueueAge time.Duration // how long a job may be queued; 0 means no limit
	MaxLag      time.Duration // of the replication
}

// DefaultThresholds apply outside status --check.
var DefaultThresholds = Thresholds{MaxLag: InFlight}

// Problems judges a status. It returns one problem for each cause.
func Problems(s *api.Status, limits Thresholds) []*Problem {
	var l problemList
	l.checkStorage(s)
	l.checkDiskSpeed(s)
	l.checkOpenJobs(s)
	l.checkValues(s)
	l.checkPeer(s, limits.MaxLag)
	l.checkCertificates(s)
	l.checkQueue(s, limits.MaxQueueAge)
	l.checkSetAside(&s.AllKinds)
	l.checkFailingKinds(s)
	l.checkHungJobs(s)
	l.checkFleet(s)
	return l
}

// DashboardProblems returns the value of api.Status.Problems.
func DashboardProblems(s *api.Status) (list []api.StatusProblem) {
	for _, p := range Problems(s, DefaultThresholds) {
		if p.OnDashboard {
			list = append(list, api.StatusProblem{Code: p.Code, Severity: p.Severity.String(), Text: Sentence(p.Text), Advice: Sentence(p.Advice)})
		}
	}
	return list
}

// Sentence capitalizes text and ends it with a period, unless it is empty.
func Sentence(text string) string {
	if text == "" {
		return ""
	}
	if !strings.ContainsAny(text[len(text)-1:], ".?") {
		text += "."
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

type problemList []*Problem

// add appends a problem, which the caller may then refine.
func (l *problemList) add(code, advice, format string, args ...any) *Problem {
	text := fmt.Sprintf(format, args...)
	p := &Problem{Rule: Rules[code], Code: code, Text: text, Brief: text, Advice: advice}
	*l = append(*l, p)
	return p
}

func (l *problemList) checkStorage(s *api.Status) {
	w, codes := s.SpaceWarning, codesOf(s)
	if !s.Writable {
		p := l.add("read_only", storageAdvice, "new jobs are refused: %s", s.WriteProblem)
		switch {
		case codes.write == writeDuplicateName:
			p.Advice = "stop one of the two nodes with this name, then restart this node if you kept it"
		case codes.write == writePeerTooOld:
			p.Advice = "upgrade the peer; this node then catches up by itself"
		case codes.write == writeDiskFull && codes.space == spaceDisk:
			p.Advice = w.Advice
			p.Brief += " (" + w.Advice + ")"
			w = nil
		case codes.write == writeDiskFull && codes.space == spaceReplicasBoth:
			p.Text += "; " + w.Problem
			p.Advice = w.Advice
			p.Brief = p.Text + " (" + w.Advice + ")"
			w = nil
		case LacksRoom(s):
			p.Advice = "free disk space on the node, or raise --max-store-bytes"
		}
	}

	if n := s.AllKinds.RefusedOutputs; n > 0 {
		advice := retentionAdvice(s) + "delete outputs, purge jobs, free disk space, or raise --max-content-bytes if that is set"
		if codes.space == spaceWaiting {
			advice = s.SpaceWarning.Advice
		}
		p := l.add("outputs_refused", advice, "no space for the output of %s", jobs.Plural(n, "job"))
		p.Brief += ": " + p.Advice
	}
	if w != nil {
		p := l.add("space", w.Advice, "space is running out: %s", w.Problem)
		p.Brief = w.Problem + " (" + w.Advice + ")"
		if codes.blocksReplicas() { // its cause need not be a lack of space
			p.Text = w.Problem
		}
	}
}

// checkDiskSpeed reports each node of the pair whose disk is slow.
func (l *problemList) checkDiskSpeed(s *api.Status) {
	warn := func(node string) {
		advice := "run 'iostat -x 5' on node " + node + ": usually another process is writing, or the volume is out of credits"
		p := l.add("slow_disk", advice, "the disk of node %s is slow: most commits of the last minute took over %v", node, store.SlowCommit)
		p.Key = node
	}

	if s.SlowDisk {
		warn(s.Node)
	}
	if s.Peer.SlowDisk {
		warn(s.Peer.Node)
	}
}

// checkOpenJobs reports each limit on open jobs that is reached. A client is warned of its own count only.
func (l *problemList) checkOpenJobs(s *api.Status) {
	check := func(subject string, open, limit int64, flag string) {
		if limit == 0 || open < limit {
			return
		}
		advice := "raise " + flag + " at each node, or cancel jobs; more workers help only if the jobs are due"
		p := l.add("job_limit", advice, "new jobs are refused: %s %s, and %s is %s", subject, jobs.Plural(open, "open job"), flag, jobs.Commas(limit))
		p.Key = flag
	}

	check("the queue has", s.OpenJobs, s.MaxOpenJobs, "--max-open-jobs")
	if c := &s.Clients; c.OwnOpenJobs != nil {
		check("you have", *c.OwnOpenJobs, c.MaxOpenJobs, "--max-client-jobs")
	} else {
		check("a client has", c.MostOpenJobs, c.MaxOpenJobs, "--max-client-jobs")
	}
}

func (l *problemList) checkValues(s *api.Status) {
	runbook := func(alert string) string { return "see the node's log, and " + alert + " in /docs/alerts" }
	if n := s.ValueAlarms(); n > 0 {
		p := l.add("values_conflict", runbook("WorkmanagerValuesDisagree"), "%s detected", jobs.Plural(n, "conflicting value"))
		p.Text = "ALARM: " + p.Text + " between workers or on recomputation"
	}
	if n := s.Peer.Compare.Alarms; n > 0 {
		p := l.add("rows_damaged", runbook("WorkmanagerRowsDamaged"), "ALARM: %s damaged, or different at the two nodes again after a repair", jobs.Plural(n, "job"))
		p.Brief = jobs.Plural(n, "row") + " damaged"
	}
	if c := s.Content; c != nil && c.LostJobs > 0 {
		p := l.add("blobs_lost", runbook("WorkmanagerBlobsLost"), "%s lost an input or output (%s)", jobs.Plural(c.LostJobs, "job"), c.LastLoss)
		p.Text = "ALARM: " + p.Text
	}
	for _, kind := range s.ProgramConflicts {
		p := l.add("program_conflict", "'workmanager program ls' shows the version in effect", "ALARM: %s", registry.DescribeConflict(kind))
		p.Key, p.Brief = kind, "alarm: "+registry.DescribeConflict(kind)
	}

	quarantined := s.Audit.Quarantined
	for _, q := range quarantined[:min(len(quarantined), shownQuarantines)] {
		p := l.add("quarantine", "stop that worker, or run 'workmanager quarantine lift' once its machine is repaired",
			"QUARANTINED: worker %s, since %s: %s", q.Worker, q.At.Local().Format(time.DateTime+" MST"), q.Reason)
		p.Brief = jobs.Plural(len(quarantined), "worker") + " quarantined"
	}

	doubted := s.Audit.Disputed
	if len(quarantined) > 0 { // otherwise these are routine samples
		doubted += s.Audit.Doubted
	}
	if doubted > 0 {
		l.add("values_doubted", "", "%s to be recomputed", jobs.Plural(doubted, "doubted hash value"))
	}
}

func (l *problemList) checkPeer(s *api.Status, maxLag time.Duration) {
	peer := &s.Peer
	isDown := peer.Session == "down"
	for i, why := range Apart(s, maxLag) { // the state of the session comes first
		switch {
		case i == 0 && peer.Refused != "":
			l.add("peer_refused", syncAdvice(s), "%s", why)
		case why == peer.Stale:
			l.add("behind", syncAdvice(s), "%s", why)
		default:
			isInForecast := i == 0 && isDown && s.Forecast.State == api.ForecastSplit
			l.add("out_of_sync", syncAdvice(s), "%s", why).InStatus = !isInForecast
		}
	}
	if peer.Stale != "" && hasNeverConnected(peer) { // Apart gives one reason then, which the dashboard omits
		l.add("behind", syncAdvice(s), "%s", peer.Stale).Rule = Rule{InStatus: true, OnDashboard: true}
	}

	const advice = "'workmanager status' shows both nodes"
	if why := peer.Compare.Error; why != "" {
		l.add("compare_failed", advice, "the last comparison of the two nodes failed: %s", why)
	}
	if skew := display.Seconds(peer.SkewSeconds).Abs(); skew >= WarnSkew {
		p := l.add("clocks", advice, "the clock of %s is %s", cmp.Or(peer.Node, "the peer"), DescribeSkew(peer.SkewSeconds))
		if skew >= FailSkew {
			p.Severity, p.Brief = Warning, "the clocks of the two nodes differ by "+display.Duration(skew)
		}
		if isDown { // the measurement is old
			p.Topic, p.InStatus = "", false
		}
	}
}

// syncAdvice describes how to bring the nodes in sync.
func syncAdvice(s *api.Status) string {
	switch {
	case s.Peer.Refused != "":
		return "both nodes need the same --cluster and keys, but different names and data directories"
	case s.Peer.Alive && !s.Writable && !LacksRoom(s):
		return storageAdvice
	case codesOf(s).blocksReplicas():
		return s.SpaceWarning.Advice
	case s.Peer.Session == "down":
		return "is the other node running? Are its API port (TCP) and gossip port (TCP and UDP) reachable from here? To continue without it, see " + singleNodePage
	case s.Peer.Session == "connected":
		return "open the ports in both directions: API (TCP) and gossip (TCP and UDP)"
	case s.SpaceWarning != nil:
		return "a node needs room to catch up: " + s.SpaceWarning.Advice
	}
	return "keep both nodes running until they are in sync; 'workmanager status --watch' shows the progress"
}

// RenewAdvice returns renew, unless the authority expires soon. A renewed certificate would expire with it.
func RenewAdvice(caDaysLeft int, renew string) string {
	if caDaysLeft < WarnDays {
		return keys.RenewCAAdvice
	}
	return renew
}

func (l *problemList) checkCertificates(s *api.Status) {
	c := s.Certificate
	if c == nil {
		return
	}
	type certificate struct {
		code, name, advice string
		expiresAt          time.Time
		days               int
	}
	all := []certificate{
		{"authority", "certificate authority of the pair", keys.RenewCAAdvice, c.CAExpiresAt, c.CADaysLeft},
		{"certificate", "certificate of " + s.Node, RenewAdvice(c.CADaysLeft, "renew it with 'workmanager init --renew'"), c.ExpiresAt, c.DaysLeft},
	}
	if days := keys.DaysLeft(c.APIExpiresAt, s.Now); !c.APIExpiresAt.IsZero() && days < keys.APIWarnDays {
		all = append(all, certificate{"api_certificate", "API certificate of " + s.Node, RenewAPIAdvice, c.APIExpiresAt, days})
	}
	slices.SortStableFunc(all, func(a, b certificate) int { return a.days - b.days })

	for i, c := range all {
		if c.days >= WarnDays {
			break
		}
		expiry := "expires in " + jobs.Plural(c.days, "day")
		if c.days < 0 {
			expiry = "has expired"
		}

		p := l.add(c.code, c.advice, "the %s %s, on %s", c.name, expiry, c.expiresAt.Format(time.DateOnly))
		p.FailsDoctor, p.Brief = c.days < 0, ""
		if c.days < criticalDays {
			p.Severity = Critical
		}
		if i == 0 {
			p.Brief = "a certificate " + expiry
		}
	}
}

func (l *problemList) checkQueue(s *api.Status, maxAge time.Duration) {
	if lacksHashWorker(s) && !isWorkerExpected(s) {
		advice := "'workmanager fleet explain' shows why the fleet brings none"
		if hasNoFleet(&s.Fleet) {
			advice = noWorkerReason(s)
		}
		l.add("no_hash_worker", advice, "%s and no hash worker", jobs.Plural(s.Queued+s.Leased, "hash job"))
	}

	const advice = "'workmanager job explain ID' shows why a job waits"
	isOld := func(at *time.Time) bool { return at != nil && maxAge > 0 && s.Now.Sub(*at) > maxAge }
	if at := s.AllKinds.UnservedSince; isOld(at) {
		l.add("unserved", advice, "%s without a worker for %s", jobs.Plural(s.AllKinds.Unserved, "program job"), display.Duration(s.Now.Sub(*at)))
	}
	if at := s.OldestQueuedAt; isOld(at) {
		l.add("queue_old", advice, "the oldest job has been queued for %s", display.Duration(s.Now.Sub(*at)))
	}
}

func lacksHashWorker(s *api.Status) bool { return s.Queued+s.Leased > 0 && s.Workers == 0 }

// isWorkerExpected reports whether the fleet is able to launch, and still has time to bring a hash worker.
func isWorkerExpected(s *api.Status) bool {
	f := &s.Fleet
	isLimited := slices.ContainsFunc(s.Stranded, func(x api.Stranded) bool { return x.Cause != blockedCause })
	if hasNoFleet(f) || f.Paused != "" || f.Max == 0 || isLimited {
		return false
	}

	since := s.NoHashWorkerSince
	return since == nil || s.Now.Sub(*since) < workerGrace
}

func (l *problemList) checkFleet(s *api.Status) {
	if f := &s.Fleet; f.Paused != "" {
		advice := "correct the cause, and the fleet retries by itself; 'workmanager fleet explain' at the leader lists any rejected launches"
		if f.PauseAsked {
			advice = "run 'workmanager fleet resume'"
		} else if f.Paused == api.PausedForNow {
			advice = "run doctor with an operator's token to see the reason"
		}
		l.add("fleet_paused", advice, "launches are paused: %s", f.Paused)
	}

	if code := s.Fleet.SpotRefusal; code != "" {
		l.add("spot_denied", SpotAdvice, "workers run on demand, because EC2 denies Spot instances (%s)", code)
	}

	for _, x := range s.Stranded {
		p := l.add("stranded", x.Advice, "%s without a worker, and the fleet launches none because of %s", jobs.Plural(x.Jobs, "due job"), x.Cause)
		if x.Program != "" {
			p.Text += ", " + x.Program
		}
		p.Key, p.Brief = x.Program+x.Advice, p.Text+" ("+x.Advice+")"
	}

	for _, u := range s.Unconfined {
		hint := command.SandboxHint(u.Cause)
		p := l.add("unconfined", hint+"; then restart those workers, or the node that runs the fleet", "registered programs have no sandbox on the workers of --fleet process")
		if u.Cause != api.CauseOther {
			p.Text += ": sysctl " + u.Cause + " forbids user namespaces"
		}
		p.Key, p.Brief = u.Cause, p.Text+" ("+hint+")"
	}
}
