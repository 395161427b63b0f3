package service

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/service/status"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	watchInterval      = 2 * time.Second
	maxStatusRuns      = 20 // the most runs whose machines are listed
	maxStatusSchedules = 3  // the most failing schedules that are named
)

func StatusCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name:  "status",
		Usage: "print the state of the queue and the nodes",
		Flags: append([]cli.Flag{
			&cli.GenericFlag{Name: "watch", Usage: "refresh every `INTERVAL` (2s if omitted) until interrupted", Value: &term.OptionalInterval{}},
			term.NodeFlag(),
			term.DocumentFlag(),
		}, checkFlags()...),
		Action: clientAction(ui, private, showStatus),
	}
}

func showStatus(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	if c.Generic("watch").(*term.OptionalInterval).On && c.Args().Present() {
		return term.Usagef("--watch takes an interval such as 5s: %q given", c.Args().First())
	}
	if err := term.NoArgs(c); err != nil {
		return err
	}
	if c.Bool("live") {
		return statusLive(c, ui)
	}
	if c.Bool("check") {
		return statusCheck(c, ui, private)
	}

	cl, done := clientOrPrivate(c, private)
	defer done()
	watch, f := c.Generic("watch").(*term.OptionalInterval), term.Format(c)
	clients := nodeClients{cl}
	if f == term.FormatTable {
		clients = splitClient(c, cl)
		defer clients.close()
	}
	if !watch.On {
		answers, err := clients.status(c.Context)
		if err != nil {
			return err
		}
		return printStatus(ui.Stdout, f, answers.statuses[0], fetchStatusDetails(c.Context, answers, f))
	}

	if f == term.FormatJSON {
		f = term.FormatJSONL // a stream has one document per line
	}
	interval := watch.Interval
	if interval <= 0 {
		interval = watchInterval
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for hasResponded := false; ; hasResponded = true {
		answers, err := clients.status(c.Context)
		switch {
		case err == nil:
			if f == term.FormatTable && screen.IsTerminal(ui.Stdout) {
				fmt.Fprint(ui.Stdout, "\x1b[H\x1b[2J")
			}
			if err := printStatus(ui.Stdout, f, answers.statuses[0], fetchStatusDetails(c.Context, answers, f)); err != nil {
				return err
			}
		case c.Context.Err() != nil || !hasResponded || !isTransient(err):
			return err
		default:
			ui.Say("%s: request failed, retrying: %v", time.Now().Format(time.TimeOnly), err)
		}
		select {
		case <-c.Context.Done():
			return context.Cause(c.Context)
		case <-tick.C:
		}
	}
}

// statusDetails is what a status table shows in addition to api.Status.
type statusDetails struct {
	runs     []api.Run
	retrying api.Matched
	peer     *api.Status // nil unless the peer has answered too
	failures []error     // see nodeAnswers
}

func fetchStatusDetails(ctx context.Context, a nodeAnswers, f string) statusDetails {
	cl, s := a.client, &a.statuses[0]
	details := statusDetails{runs: activeRuns(ctx, cl, f, s), peer: a.peer(), failures: a.failures}
	if f != term.FormatTable || s.AllKinds.Delayed == 0 { // a retrying job counts as delayed
		return details
	}
	search := client.Search{State: string(jobs.WaitRetrying), Limit: 1}
	if page, _, err := cl.Find(ctx, search); err == nil { // the status is useful without this count
		details.retrying = api.Matched{Jobs: page.Matched.Jobs, AtLeast: page.Matched.AtLeast}
	}
	return details
}

// printSnoozes names the job that stops each snoozed kind, unless the forecast does.
func printSnoozes(stdout io.Writer, s *api.Status) {
	for _, k := range s.Kinds {
		if k.Snooze == nil || strings.Contains(s.Forecast.Text+s.Forecast.Reason, k.Snooze.Job) {
			continue
		}
		until := formatLocalTime(k.Snooze.Until, time.TimeOnly)
		fmt.Fprintf(stdout, "Kind %s is snoozed until %s by %s.\n", k.Kind, until, display.Printable(status.DescribeSnoozer(k.Snooze)))
	}
}

// printRetrying prints the number of retrying jobs, if there are any.
func printRetrying(stdout io.Writer, retrying api.Matched) {
	if retrying.Jobs == 0 {
		return
	}
	count := jobs.Plural(retrying.Jobs, "job")
	if retrying.AtLeast {
		count = "At least " + count
	}
	fmt.Fprintf(stdout, "%s retrying; see 'workmanager job ls --state retrying --by error'.\n", count)
}

// printFailingSchedules counts the failing schedules that the caller may see, and names the first ones.
func printFailingSchedules(stdout io.Writer, schedules []api.FailingSchedule) {
	var names []string
	for _, s := range schedules {
		if s.Name != "" {
			names = append(names, display.Printable(s.Name))
		}
	}
	if len(names) == 0 {
		return
	}
	list := strings.Join(names[:min(len(names), maxStatusSchedules)], ", ")
	if len(names) > maxStatusSchedules {
		list += fmt.Sprintf(" and %d more", len(names)-maxStatusSchedules)
	}
	fmt.Fprintf(stdout, "%s failing: %s; see 'workmanager schedule ls'.\n", jobs.Plural(len(names), "schedule"), list)
}

// activeRuns returns the runs whose machines a status table lists.
func activeRuns(ctx context.Context, cl *client.Client, f string, s *api.Status) []api.Run {
	if f != term.FormatTable || s.AllKinds.Workers == 0 { // a run with slots counts as a worker
		return nil
	}
	l, _ := cl.Runs(ctx, api.JobFilter{}, maxStatusRuns) // on an error, the status omits the MACHINE table
	return l.Runs
}

func hostRows(runs []api.Run) (rows [][]any) {
	for _, r := range runs {
		if r.Active == nil {
			continue
		}
		for _, h := range r.Active.Hosts {
			rows = append(rows, []any{formatCell(h.Host), h.Slots, formatCell(r.Name)})
		}
	}
	return rows
}

// printProblems prints a line for each problem of a node.
func printProblems(stdout io.Writer, s *api.Status) {
	for _, p := range status.Problems(s, status.DefaultThresholds) {
		if !p.InStatus {
			continue
		}
		line := status.Sentence(p.Text)
		if p.Topic != status.PeerTopic || p.Severity == status.Critical { // other advice on the peer may refer to this command
			line += " " + status.Sentence(p.Advice)
		}
		fmt.Fprintln(stdout, display.Printable(strings.TrimSpace(line)))
	}
}

// printOtherNode prints the problems that only the peer's own status shows.
func printOtherNode(stdout io.Writer, details statusDetails) {
	for _, failure := range details.failures {
		fmt.Fprintf(stdout, "Warning: %s.\n", display.Printable(failure.Error()))
	}
	if details.peer != nil {
		for _, p := range status.Problems(details.peer, status.DefaultThresholds) {
			if p.IsInCheck() && !p.OfQueue {
				fmt.Fprintf(stdout, "Node %s: %s.\n", details.peer.Node, display.Printable(p.Brief))
			}
		}
	}
}

func nodeRow(s api.Status, cores any) []any {
	size := func(n int64) string { return humanize.IBytes(uint64(max(0, n))) }
	uptime := display.Duration(s.Now.Sub(s.StartedAt))
	return []any{s.Node, nodeState(s), cores, size(s.StoreBytes + s.WALBytes), size(s.DiskFreeBytes), uptime, display.Version(s.Version, s.Release)}
}

func printStatus(stdout io.Writer, f string, s api.Status, details statusDetails) error {
	if f != term.FormatTable {
		return term.PrintJSON(stdout, f, s)
	}
	for line := range strings.SplitSeq(formatForecast(s, time.Now()), "\n") {
		fmt.Fprintln(stdout, display.Printable(line)) // the line may quote an error or the reason for a pause
	}
	printSnoozes(stdout, &s)
	printRetrying(stdout, details.retrying)
	printFailingSchedules(stdout, s.FailingSchedules)
	printPauses(stdout, s.Pauses)
	for _, line := range describeClientLimit(s) {
		fmt.Fprintln(stdout, line)
	}
	printProblems(stdout, &s)
	printOtherNode(stdout, details)

	peer := s.Peer
	here := 0 // the cores of this node's hash workers, which the peer may count too
	listed := 0
	for _, w := range s.WorkerList {
		listed += w.Cores
		if cmp.Or(w.Node, s.Node) == s.Node {
			here += w.Cores
		}
	}
	here = max(here, s.Workers-peer.Workers) // only operators see the list of workers
	all := s.AllJobs()                       // both nodes have every job, so jobs are not listed by node
	totals := [][]any{{all.Queued, all.Leased, all.Completed, all.Failed, all.Cancelled, status.DescribeWorkers(&s)}}
	if err := term.PrintTable(stdout, []string{"QUEUED", "RUNNING", "COMPLETED", "FAILED", "CANCELLED", "WORKERS"}, totals); err != nil {
		return err
	}
	nodes := [][]any{nodeRow(s, here)}
	if peer.Session != api.SessionNone {
		var cores any = "unknown"
		if peer.Heard {
			cores = peer.Workers
		}
		if p := details.peer; p != nil {
			nodes = append(nodes, nodeRow(*p, cores))
		} else {
			nodes = append(nodes, []any{cmp.Or(peer.Node, "?"), peerState(peer), cores})
		}
	}
	err := term.PrintTable(stdout,
		[]string{"NODE", "STATE", "HASH CORES", "STORE", "DISK FREE", "UP", "VERSION"}, nodes)
	if err != nil {
		return err
	}

	if since := s.HistorySince; since != nil {
		fmt.Fprintf(stdout, "The job history reaches back %s, to %s.\n", display.Duration(max(s.Now.Sub(*since), 0)), since.Local().Format(time.DateTime))
	}
	if peer.Session != api.SessionNone {
		if err := printPeer(stdout, s); err != nil {
			return err
		}
	}
	head, kinds := kindTable(s.Kinds)
	if err := term.PrintTable(stdout, head, kinds); err != nil {
		return err
	}
	if err := term.PrintTable(stdout, []string{"PROGRAM WORKER", "KINDS"}, programWorkerRows(s.Kinds)); err != nil {
		return err
	}
	if err := term.PrintTable(stdout, []string{"MACHINE", "SLOTS", "RUN"}, hostRows(details.runs)); err != nil {
		return err
	}
	// The peer's workers may be missing from the list, and clients get none.
	if peer.Workers > 0 && listed < s.Workers && s.Clients.OwnOpenJobs == nil {
		fmt.Fprintf(stdout, "For more hash workers, see the status of node %s.\n", peer.Node)
	}
	rows := make([][]any, len(s.WorkerList))
	for i, w := range s.WorkerList {
		rows[i] = []any{w.Name, w.Cores, w.Lanes, w.Leases, formatHashRate(w.Rate, w.Leases), w.Kernel, w.Version, display.Duration(s.Now.Sub(w.SeenAt)) + " ago"}
	}
	return term.PrintTable(stdout, []string{"HASH WORKER", "CORES", "LANES/CORE", "JOBS", "RATE", "KERNEL", "VERSION", "SEEN"}, rows)
}

// describeClientLimit describes the calling client's open jobs and their limit.
func describeClientLimit(s api.Status) []string {
	openJobs, limit := s.Clients.OwnOpenJobs, s.Clients.MaxOpenJobs
	switch {
	case openJobs == nil:
		return nil
	case limit == 0:
		return []string{fmt.Sprintf("You have %s.", jobs.Plural(*openJobs, "open job"))}
	case *openJobs >= limit: // printProblems reports it
		return nil
	}
	return []string{fmt.Sprintf("You have %s; the limit per client is %s.", jobs.Plural(*openJobs, "open job"), jobs.Commas(limit))}
}

// printPeer prints the state of replication.
func printPeer(stdout io.Writer, s api.Status) error {
	peer := s.Peer
	since := ""
	if peer.Since != nil {
		since = display.Duration(s.Now.Sub(*peer.Since).Truncate(time.Second)) // as in the forecast
	}
	copied := "up to date"
	switch {
	case peer.Refilling:
		copied = "refilling"
	case !peer.Complete:
		copied = "incomplete"
	case peer.Session == "down":
		copied = "stale"
	case peer.Session != "sync" || peer.Stale != "":
		copied = "lagging"
	}
	behind := jobs.Plural(peer.Behind, "job")
	clock := status.DescribeSkew(peer.SkewSeconds)
	if peer.Session == "down" {
		behind, clock = "unknown", "unknown"
	}
	return term.PrintTable(stdout,
		[]string{"PEER", "REPLICATION", "FOR", "TO SEND", "TO RECEIVE", "LOCAL COPY", "CLOCK"},
		[][]any{{cmp.Or(peer.Node, "?"), describeSession(peer.Session), since, describeUnsent(peer), behind, copied, clock}})
}

// maxLag is the largest lag that a node measures, in seconds.
const maxLag = 20

// describeUnsent counts the jobs whose latest state the peer may lack, and gives the age of the oldest such change.
func describeUnsent(peer api.PeerStatus) string {
	count := jobs.Plural(peer.UnderReplicated, "job")
	switch {
	case peer.Awaited:
		return "unknown"
	case peer.LagSeconds >= maxLag:
		return count + ", over 20s old"
	case peer.LagSeconds > 0:
		return count + ", " + display.Duration(display.Seconds(peer.LagSeconds)) + " old"
	}
	return count
}

// nodeState describes this node's state, in the same words as the peer's if both are in sync.
func nodeState(s api.Status) string {
	var states []string
	if !s.Writable {
		states = append(states, "read only")
	}
	if s.State != "" && s.State != api.NodeCurrent {
		states = append(states, s.State)
	}
	if len(states) == 0 && s.Peer.Session == "sync" {
		return describeSession(s.Peer.Session)
	}
	return cmp.Or(strings.Join(states, ", "), "ready")
}

// peerState returns the peer's state as seen from this node.
func peerState(peer api.PeerStatus) string {
	switch {
	case peer.Refused != "":
		return "refused"
	case peer.Gone, peer.Session == "down":
		return "down"
	case !peer.Heard:
		return "no gossip"
	}
	return describeSession(peer.Session)
}

// describeSession returns the dashboard's term for a state of replication.
func describeSession(session string) string {
	terms := map[string]string{"sync": "in sync", "catchup": "catching up", "connected": "one way only"}
	return cmp.Or(terms[session], session)
}

// formatForecast returns the node's forecast, as on the dashboard, with the end time in the local zone.
func formatForecast(s api.Status, now time.Time) string {
	f := s.Forecast
	at := ""
	if f.State == api.ForecastDraining && f.DoneAt != nil && f.LeftSeconds >= 60 {
		at = " (" + formatEndTime(now, f.DoneAt.In(now.Location())) + ")"
	}
	return strings.TrimSpace(f.Text + at + ". " + f.Reason)
}

// formatEndTime formats at as a time of day if it is within 20 hours of now, and otherwise as a date.
func formatEndTime(now, at time.Time) string {
	if at.Sub(now) < 20*time.Hour {
		return at.Format("15:04")
	}
	return at.Format(time.DateOnly)
}

// kindTable returns the KIND table of "status". It has the columns DELAYED and BLOCKED only if some kind has such
// jobs, which also count in QUEUED, and LIMIT only if some kind has a limit or is fair.
func kindTable(kinds []api.KindStatus) (head []string, rows [][]any) {
	head = []string{"PROGRAM KIND", "QUEUED", "RUNNING", "WORKERS", "COMPLETED", "FAILED", "DURATION"}
	hasDelayed := slices.ContainsFunc(kinds, func(k api.KindStatus) bool { return k.Delayed > 0 })
	if hasDelayed {
		head = append(head, "DELAYED")
	}
	hasBlocked := slices.ContainsFunc(kinds, func(k api.KindStatus) bool { return k.Blocked > 0 })
	if hasBlocked {
		head = append(head, "BLOCKED")
	}
	hasLimit := slices.ContainsFunc(kinds, func(k api.KindStatus) bool { return k.Limit != nil || k.Fair })
	if hasLimit {
		head = append(head, "LIMIT")
	}

	for _, k := range kinds {
		duration := "-"
		if k.RunSeconds > 0 {
			duration = display.Duration(display.Seconds(k.RunSeconds))
		}
		row := []any{k.Kind, k.Queued, k.Leased, k.Workers, k.Completed, k.Failed, duration}
		if hasDelayed {
			row = append(row, k.Delayed)
		}
		if hasBlocked {
			row = append(row, k.Blocked)
		}
		if hasLimit {
			limit := status.DescribeLimit(k.Limit)
			if k.Fair {
				limit = strings.TrimPrefix(limit+", fair", ", ")
			}
			row = append(row, cmp.Or(limit, "-"))
		}
		rows = append(rows, row)
	}
	return head, rows
}

// programWorkerRows lists the program workers with their kinds.
func programWorkerRows(kinds []api.KindStatus) (rows [][]any) {
	kindsOf := map[string][]string{}
	for _, k := range kinds {
		for _, name := range k.WorkerNames {
			kindsOf[name] = append(kindsOf[name], k.Kind)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(kindsOf)) {
		rows = append(rows, []any{formatCell(name), formatCell(strings.Join(kindsOf[name], ", "))})
	}
	return rows
}

// formatHashRate formats a worker's current rate. An idle worker still reports the rate of its last jobs.
func formatHashRate(rate float64, leases int) string {
	if leases == 0 {
		rate = 0
	}
	return display.Number(rate) + " it/s"
}
