package pairtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/node/service/status"
	"workmanager/web/api"
)

// In these workloads, no output is larger than its input.
var (
	hashJobs     = workload{name: "hash jobs", isHash: true, batch: 100, input: 20}
	rowsToRows   = workload{name: "inputs and outputs in rows", batch: 10, input: blobstore.SmallBytes, output: kib}
	filesToRows  = workload{name: "outputs in rows", batch: 1, input: 64 * kib, output: blobstore.SmallBytes}
	filesToFiles = workload{name: "outputs in files", batch: 1, input: 64 * kib, output: 32 * kib}
	mediumToRows = workload{name: "medium inputs", batch: 1, input: mediumBlob, output: kib}
	longJobs     = workload{name: "jobs that outlast a lease", batch: 1, input: 64, output: 64, outlastsLease: true}
	chains       = workload{name: "chains of five steps", batch: 1, input: 50 * kib, output: 5 * kib, followUps: 4}
)

// callerWaiters is a caller's share of --max-waiters. All clients of a test have the same address, and
// idle workers poll the nodes in turn. So it has room for the polls of both workers and for a new batch.
const callerWaiters = 3

// limitCase is a limit that refuses new jobs, but must not stop the workers.
type limitCase struct {
	name       string
	flag       string // the flag of "workmanager node" that sets the limit, if any
	refusal    string // a part of the error for a new job
	needsPeer  bool
	workloads  []workload
	configure  func(*backlog) // before the nodes start
	beforeFill func(*backlog) // may be nil
	makeRoom   func(*backlog) // nil if the end of the jobs makes room
}

var limitCases = []limitCase{
	{
		name: "the size of the database", flag: "max-store-bytes", refusal: "the database has reached its limit",
		workloads: []workload{hashJobs, rowsToRows},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.StoreBytes = mib })
			b.shrinkWAL()
		},
		makeRoom: func(b *backlog) {
			b.x.cfg.Limits.StoreBytes = 0
			b.x.restart()
		},
	},
	{
		name: "a disk full of rows", refusal: "the disk is full",
		workloads: []workload{hashJobs, rowsToRows},
		configure: func(b *backlog) { b.setNearlyFullDisks(1024*mib, mib) },
		makeRoom:  (*backlog).removeOtherFiles,
	},
	{
		name: "the room for files", flag: "max-content-bytes", refusal: "raise --max-content-bytes",
		workloads: []workload{filesToRows, filesToFiles, mediumToRows},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.ContentBytes = 2 * mib })
		},
	},
	{
		name: "the default room for files", refusal: "no room for",
		workloads: []workload{filesToRows, filesToFiles, mediumToRows},
		configure: func(b *backlog) {
			b.setDisks(6*mib, 0)
			b.shrinkWAL()
		},
	},
	{
		name: "the peer's smaller room", flag: "max-content-bytes", refusal: "which stores a copy", needsPeer: true,
		workloads: []workload{filesToRows, filesToFiles, mediumToRows},
		configure: func(b *backlog) { b.y.cfg.Limits.ContentBytes = 2 * mib },
	},
	{
		name: "a client's share", flag: "max-content-bytes", refusal: `client "ann"`,
		workloads: []workload{chains},
		configure: func(b *backlog) {
			b.owner = "ann"
			b.setLimits(func(l *jobs.Limits) { l.ContentBytes = 4 * mib })
		},
	},
	{
		name: "a client's default share", refusal: `client "ann"`,
		workloads: []workload{chains},
		configure: func(b *backlog) {
			b.owner = "ann"
			b.setDisks(6*mib, 0)
			b.shrinkWAL()
		},
	},
	{
		name: "a client's share of files that are three quarters full", flag: "max-content-bytes", refusal: `client "ann"`,
		workloads: []workload{filesToRows, filesToFiles, mediumToRows},
		configure: func(b *backlog) {
			b.owner = "ann"
			b.setLimits(func(l *jobs.Limits) { l.ContentBytes = 8 * mib })
		},
		beforeFill: func(b *backlog) {
			for range 9 {
				_, err := b.submitAs("", "unserved", 512*kib)
				b.must(err)
			}
		},
	},
	{
		name: "other files on three quarters of the disk", refusal: `client "ann"`,
		workloads: []workload{filesToRows, filesToFiles, mediumToRows},
		configure: func(b *backlog) {
			b.owner = "ann"
			b.setDisks(24*mib, 18*mib)
			b.shrinkWAL()
		},
	},
	{
		name: "the open jobs", flag: "max-open-jobs", refusal: "--max-open-jobs",
		workloads: []workload{hashJobs, rowsToRows},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.OpenJobs = 100 })
		},
	},
	{
		name: "a client's open jobs", flag: "max-client-jobs", refusal: "--max-client-jobs",
		workloads: []workload{rowsToRows},
		configure: func(b *backlog) {
			b.owner = "ann"
			b.setLimits(func(l *jobs.Limits) { l.ClientJobs = 30 })
		},
	},
	{
		name: "callers that wait for the last job", flag: "max-waiters", refusal: "long polls",
		workloads: []workload{hashJobs, rowsToRows},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.Waiters = callerWaiters * jobs.CallerShare })
		},
		beforeFill: func(b *backlog) {
			b.startCallers(callerWaiters+1, func(last jobs.ID) (string, string, []byte) {
				return "GET", "/v1/jobs/" + last.String() + "?wait=50", nil
			})
		},
		makeRoom: func(b *backlog) { b.stopCallers() },
	},
	{
		name: "callers that ignore the rate", flag: "rate", refusal: "(--rate)",
		workloads: []workload{hashJobs, longJobs},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.Rate = 10 })
		},
		beforeFill: func(b *backlog) {
			b.startCallers(1, func(jobs.ID) (string, string, []byte) { return "GET", "/healthz", nil })
		},
		makeRoom: func(b *backlog) { b.stopCallers() },
	},
	{
		name: "callers that ignore the rate of bytes", flag: "rate-bytes", refusal: "(--rate-bytes)",
		workloads: []workload{longJobs},
		configure: func(b *backlog) {
			b.setLimits(func(l *jobs.Limits) { l.RateBytes = 4 * kib })
		},
		beforeFill: func(b *backlog) {
			b.startCallers(1, func(jobs.ID) (string, string, []byte) { return "PUT", "/enqueue?iterations=1", make([]byte, 8*mib) })
		},
		makeRoom: func(b *backlog) {
			b.stopCallers()
			b.sleep(time.Minute)
		},
	},
}

// harmlessLimits says why each of the other limits cannot stop a worker.
var harmlessLimits = map[string]string{
	"max-data-bytes":        "it refuses one new job",
	"max-line-bytes":        "it refuses one new job",
	"max-batch-jobs":        "it ends one batch of new jobs",
	"max-input-bytes":       "it refuses one new job, or fails the one whose output is too large",
	"max-top":               "it shortens a pull",
	"max-tries":             "a valid token still works from the same address",
	"max-workers":           "it bounds the fleet, whose workers keep working",
	"max-launches-per-hour": "it delays new workers, and ends none",
}

// Guarantee: overload.
func TestLimits_eachFlagIsTestedOrHarmlessOrInTheManual(t *testing.T) {
	jobstest.SkipIfRace(t)
	section := func(page, heading string) string {
		_, text, _ := strings.Cut(string(jobstest.Must(os.ReadFile(jobstest.Path("web/docs", page)))), heading+"\n")
		text, _, _ = strings.Cut(text, "\n#")
		return text
	}
	stalls := section("troubleshooting.md", "## The disk is full") + section("troubleshooting.md", "## Workers stall at a limit")
	// A test of node/cli compares cli.md with the command.
	flags := regexp.MustCompile("(?m)^\\| `--((?:max-|rate)[a-z-]*)").FindAllStringSubmatch(section("cli.md", "## workmanager node"), -1)
	if len(flags) < len(harmlessLimits) {
		t.Fatalf("got %d flags from cli.md, want all of node's limits", len(flags))
	}

	for _, match := range flags {
		flag := match[1]
		isTested := slices.ContainsFunc(limitCases, func(c limitCase) bool { return c.flag == flag })
		if !isTested && harmlessLimits[flag] == "" && !strings.Contains(stalls, "`--"+flag+"`") {
			t.Errorf("--%s: add it to limitCases, to harmlessLimits, or to \"Workers stall at a limit\" in troubleshooting.md", flag)
		}
	}
}

// shrinkWAL scales the WAL down with a limit of a few MiB, which the usual one would fill by itself.
func (b *backlog) shrinkWAL() {
	for _, n := range b.nodes() {
		n.dsn = "&_pragma=wal_autocheckpoint(50)"
	}
}

// setNearlyFullDisks leaves each node its reserve and the given room.
func (b *backlog) setNearlyFullDisks(total, room int64) {
	b.setDisks(total, total-disk.Space{Total: total}.Reserve()-room)
}

func (b *backlog) removeOtherFiles() {
	for _, n := range b.running {
		n.disk.otherBytes.Store(0)
	}
}

// Guarantee: full-disks, overload.
func TestLimits_fullNodesFinishTheirBacklog(t *testing.T) {
	t.Parallel()
	for _, c := range limitCases {
		for _, w := range c.workloads {
			for nodes := 1; nodes <= 2; nodes++ {
				if c.needsPeer && nodes == 1 {
					continue
				}

				t.Run(fmt.Sprintf("%s/%s/nodes=%d", c.name, w.name, nodes), func(t *testing.T) {
					if nodes == 2 {
						tier.Slow(t)
					}
					t.Parallel()

					err := runUnstartedPair(t, 1, func(p *virtualPair) { c.run(newBacklog(p, w, nodes)) })
					if err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}

func (c limitCase) run(b *backlog) {
	c.configure(b)
	b.start()
	if c.beforeFill != nil {
		c.beforeFill(b)
	}

	err := b.fill()
	b.require(strings.Contains(err.Error(), c.refusal), "got the refusal %q, want %q", err, c.refusal)
	b.require(len(b.accepted) > 20, "got a backlog of %d jobs, want more than the workers hold", len(b.accepted))

	b.startWorkers()
	b.awaitDrained()

	if c.makeRoom != nil {
		c.makeRoom(b)
	}
	b.sleep(5 * time.Second)
	err = b.submit(1, b.input)
	b.require(err == nil, "got %v for a new job, want it accepted", err)
	b.awaitDrained()
}

// Outputs in rows may take only the first quarter of the reserve. The second is for the peer's rows.
//
// Guarantee: full-disks.
func TestLimits_outputsBeyondTheReserveWaitForRoom(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	growing := workload{batch: 100, input: 64, output: blobstore.SmallBytes}
	err := runUnstartedPair(t, 1, func(p *virtualPair) {
		b := newBacklog(p, growing, 2)
		b.setNearlyFullDisks(128*mib, mib/2)
		b.start()
		_ = b.fill()

		b.startWorkers()
		b.sleep(jobs.MaxOutputWait - 30*time.Second)
		stored := b.completedAt(b.x)
		b.require(len(stored) > 0 && len(stored) < len(b.accepted), "got %d of %d outputs stored, want some", len(stored), len(b.accepted))
		b.requireNoRerun()

		// Each node still reads the other's changes.
		atPeer := b.completedAt(b.y)
		b.require(slices.Equal(atPeer, stored), "got %d completed jobs at y, want the %d of x", len(atPeer), len(stored))
		for i, n := range b.nodes() {
			b.require(n.isInSync(), "%s is not in sync: %s", n, n.pair.Unsynced())
			b.must(n.newClient().DropOutput(b.ctx, stored[i]))
			b.await("the peer has deleted the output too", func() bool { return n.peer.rowOf(stored[i]).Expired })
		}

		// A consumer deletes the outputs as they arrive.
		consumer := b.x.newClient()
		isDeleted := map[jobs.ID]bool{}
		for len(isDeleted) < len(b.accepted) {
			var fresh []jobs.ID
			b.await("more jobs complete", func() bool {
				b.sleep(2 * time.Second)
				fresh = slices.DeleteFunc(b.completedAt(b.x), func(id jobs.ID) bool { return isDeleted[id] })
				return len(fresh) > 0
			})

			b.must(consumer.DropOutputs(b.ctx, fresh))
			for _, id := range fresh {
				isDeleted[id] = true
			}
		}
		b.awaitDrained()
	})
	if err != nil {
		t.Error(err)
	}
}

// The outputs of a batch fill the room long before --min-retention lets any be deleted.
//
// Guarantee: overload.
func TestLimits_batchCompletesAfterTheAdviceOfStatusAndExplain(t *testing.T) {
	t.Parallel()
	for nodes := 1; nodes <= 2; nodes++ {
		t.Run(fmt.Sprint("nodes=", nodes), func(t *testing.T) {
			tier.Slow(t)
			t.Parallel()

			err := runUnstartedPair(t, 1, func(p *virtualPair) { followAdvice(newBacklog(p, workload{input: 100, output: 10_000}, nodes)) })
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func followAdvice(b *backlog) {
	b.owner = "ann"
	b.setLimits(func(l *jobs.Limits) { l.ContentBytes = 400 * kib })
	for _, n := range b.running {
		n.cfg.MinRetention = 24 * time.Hour
		n.disk = nil // measuring it for twenty minutes would be slow
	}
	b.start()
	for range 50 {
		b.must(b.submit(1, b.input))
	}
	b.startWorkers()

	operator := b.x.newClient()
	var failed jobs.List
	for deadline := time.Now().Add(2 * jobs.MaxOutputWait); len(failed.Jobs) == 0; b.sleep(30 * time.Second) {
		b.require(time.Now().Before(deadline), "no job has failed")
		failed = jobstest.Must(operator.Jobs(b.ctx, jobs.ListQuery{State: jobs.StateFailed}))
	}

	var shorter string
	st := jobstest.Must(operator.Status(b.ctx))
	for _, problem := range status.Problems(&st, status.DefaultThresholds) {
		if problem.Code == "space" || problem.Code == "outputs_refused" {
			match := regexp.MustCompile(`^shorten --min-retention from 1d to (\w+)`).FindStringSubmatch(problem.Advice)
			b.require(match != nil, "got the advice %q, want a shorter --min-retention", problem.Advice)
			shorter = match[1]
		}
	}
	for _, n := range b.running {
		n.shutDown()
		n.cfg.MinRetention = jobstest.Must(time.ParseDuration(shorter))
		n.start()
		b.sleep(5 * time.Second)
	}

	explanation := jobstest.Must(operator.Explain(b.ctx, failed.Jobs[0].ID))
	command := regexp.MustCompile(`workmanager job retry --error '(.*)'`).FindStringSubmatch(strings.Join(explanation.Reasons, "\n"))
	b.require(command != nil, "got the explanation %+v, want a command that retries", explanation)
	jobstest.Must(operator.Act(b.ctx, api.ActionRequest{Do: "retry", Filter: &api.JobFilter{Error: command[1]}}, nil))

	for deadline := time.Now().Add(time.Hour); len(b.completedAt(b.x)) < len(b.accepted); b.sleep(30 * time.Second) {
		b.require(time.Now().Before(deadline), "got %d completed jobs, want %d", len(b.completedAt(b.x)), len(b.accepted))
	}
}

// The node checks no lease, so any caller may mark its submits.
//
// Guarantee: overload.
func TestLimits_callerThatMarksEverySubmitGainsOnlyTheMargin(t *testing.T) {
	t.Parallel()
	const line = `{"kind":"k","data":"aGk="}`
	for _, route := range []string{
		"PUT /enqueue?iterations=2", "POST /v1/jobs?iterations=2", "POST /v1/kinds/k/jobs", "POST /v1/kinds/k/run?wait=0",
		"POST /v1/jobs/batch", "POST /v1/jobs/batch?jobs=true",
	} {
		err := runUnstartedPair(t, 1, func(p *virtualPair) {
			b := newBacklog(p, workload{}, 1)
			b.setLimits(func(l *jobs.Limits) { l.OpenJobs = 16 })
			b.start()

			method, path, _ := strings.Cut(route, " ")
			for range 20 {
				req := jobstest.Must(http.NewRequest(method, b.x.client.URLs[0]+path, strings.NewReader(line)))
				req.Header.Set(api.HeaderFollowUp, "true")
				req.Header.Set("Content-Type", "application/x-ndjson")
				resp := jobstest.Must(b.x.client.HTTP.Do(req))
				jobstest.Must(io.Copy(io.Discard, resp.Body))
				b.must(resp.Body.Close())
			}

			got := jobstest.Must(b.x.client.Status(b.ctx))
			b.require(got.AllJobs().Queued == 18, "got %d open jobs, want 16 and the margin of 2", got.AllJobs().Queued)
		})
		if err != nil {
			t.Errorf("%s: %v", route, err)
		}
	}
}
