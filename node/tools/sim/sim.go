package sim

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/hash/hashworker"
)

// Config describes a simulation. Equal Configs produce identical simulations.
type Config struct {
	Seed  uint64
	Steps int // 0 means 1500
	// SQLite keeps the rows in real databases below Dir instead of in memory.
	SQLite bool
	Dir    string
	// Kinds simulates program jobs and their blobs instead of hash jobs.
	Kinds bool
	// Trace, if not nil, receives a log of events.
	Trace io.Writer
}

const defaultSteps = 1500

// Violation describes a broken invariant.
type Violation struct {
	Seed      uint64 `json:"seed"`
	Step      int    `json:"step"`
	Invariant string `json:"invariant"`     // the violated replication rule, or the kind of failure
	Job       string `json:"job,omitempty"` // "" if no particular job is involved
	Detail    string `json:"detail"`
}

// Error formats all fields of v.
func (v *Violation) Error() string {
	job := ""
	if v.Job != "" {
		job = ", job " + v.Job
	}
	return fmt.Sprintf("seed %d, step %d: %s%s: %s", v.Seed, v.Step, v.Invariant, job, v.Detail)
}

// Stats counts the events of simulations.
type Stats struct {
	Runs      int             `json:"runs"`
	Steps     int             `json:"steps"`
	Enqueued  int             `json:"enqueued"`
	Repeated  int             `json:"repeated"`  // submissions of a job that already existed
	Conflicts int             `json:"conflicts"` // submissions that reused a key with different data
	Both      int             `json:"both"`      // writes acknowledged as durable on both nodes
	Local     int             `json:"local"`     // writes acknowledged as durable on one node
	Ended     int             `json:"ended"`
	Purged    int             `json:"purged"`
	Pulled    int             `json:"pulled"`     // results that changeJob marked as pulled
	Dropped   int             `json:"dropped"`    // rows deleted by retention
	Restamped int             `json:"restamped"`  // open rows whose retention was restarted
	TakenOver int             `json:"taken_over"` // jobs taken over from a dead peer
	Stolen    int             `json:"stolen"`     // jobs moved from a live peer
	Rounds    int             `json:"rounds"`     // floor rounds begun
	Raised    int             `json:"raised"`     // floor rounds finished
	Pulls     int             `json:"pulls"`      // requests for the peer's feed
	Rows      int             `json:"rows"`       // rows received from the peer's feed
	Resets    int             `json:"resets"`     // feed requests whose cursor was invalid and was reset
	Copies    int             `json:"copies"`     // gossip packets delivered
	Results   int             `json:"results"`    // results returned to clients
	Restarted int             `json:"restarted"`  // results cursors that restarted
	Looks     int             `json:"looks"`      // lookups of a job stored only at the peer, and jobs checked by checkListed
	Retried   int             `json:"retried"`
	Handed    int             `json:"handed"`  // results returned by consuming pulls
	Renewed   int             `json:"renewed"` // renewals of program jobs' leases
	Delayed   int             `json:"delayed"` // snoozes and retry delays of program jobs
	Grouped   int             `json:"grouped"` // program jobs in groups
	Limited   int             `json:"limited"` // attempts started under a kind's limit
	Faults    [faultKinds]int `json:"-"`
}

// The kinds of fault.
const (
	faultCut    = iota // the link between the nodes is cut in both directions
	faultOneWay        // the link is cut in one direction
	faultCrash
	faultCrashAtPoint // a node is killed at a crash point, in the middle of an operation
	faultWiped
	faultRestored
	faultSlow // messages to a node are delayed for a while
	faultDropped
	faultDelayed
	faultDuplicated
	faultGarbled // a blob is corrupted or truncated in transit
	faultFileDamaged
	faultOlderPeer // a request comes from a node whose protocol is below wire.ProtoMin
	faultKinds     // the number of kinds
)

// FaultNames names the kinds of fault, in the order of Stats.Faults.
var FaultNames = [faultKinds]string{"cut", "cut one way", "crash", "crash inside", "disk lost", "disk restored",
	"slow", "message dropped", "message delayed", "message duplicated", "content garbled", "file damaged", "older peer"}

// Add adds o to s.
func (s *Stats) Add(o Stats) {
	for _, p := range []struct {
		to *int
		n  int
	}{
		{&s.Runs, o.Runs}, {&s.Steps, o.Steps}, {&s.Enqueued, o.Enqueued}, {&s.Repeated, o.Repeated}, {&s.Conflicts, o.Conflicts},
		{&s.Both, o.Both}, {&s.Local, o.Local}, {&s.Ended, o.Ended}, {&s.Purged, o.Purged}, {&s.Pulled, o.Pulled},
		{&s.Dropped, o.Dropped}, {&s.Restamped, o.Restamped}, {&s.TakenOver, o.TakenOver}, {&s.Stolen, o.Stolen},
		{&s.Rounds, o.Rounds}, {&s.Raised, o.Raised}, {&s.Pulls, o.Pulls}, {&s.Rows, o.Rows}, {&s.Resets, o.Resets}, {&s.Copies, o.Copies},
		{&s.Results, o.Results}, {&s.Restarted, o.Restarted}, {&s.Looks, o.Looks}, {&s.Retried, o.Retried}, {&s.Handed, o.Handed},
		{&s.Renewed, o.Renewed},
		{&s.Delayed, o.Delayed},
		{&s.Grouped, o.Grouped},
		{&s.Limited, o.Limited},
	} {
		*p.to += p.n
	}

	for i, n := range o.Faults {
		s.Faults[i] += n
	}
}

// Outcome is the result of one simulation.
type Outcome struct {
	Seed      uint64
	Trace     uint64 // a hash of all events
	Violation *Violation
	Stats
}

// Run runs one simulation to its end, or to the first violation. An error is a failure of the host machine, not a violation.
func Run(c Config) (out Outcome, err error) {
	if c.Steps == 0 {
		c.Steps = defaultSteps
	}

	if c.SQLite {
		dir, err := os.MkdirTemp(c.Dir, "sim")
		if err != nil {
			return out, fmt.Errorf("create a directory for the databases: %w", err)
		}
		c.Dir = dir
		defer os.RemoveAll(dir)
	}

	if c.Kinds {
		out, err = runPrograms(c)
		if err == nil && out.Violation == nil {
			out.Limited, out.Violation = runLimits(c)
		}
		return out, err
	}

	w := newWorld(c)
	defer w.close()
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *Violation:
			out.Violation = r
		case hostError:
			err = r.error
		case error:
			out.Violation = w.newViolation("panic", nil, "%v", r)
		default:
			panic(fmt.Sprintf("seed %d, step %d: %v", c.Seed, w.step, r))
		}
		out.Seed, out.Trace, out.Stats = c.Seed, w.trace, w.stats
		out.Runs, out.Steps = 1, w.step
	}()

	w.runSteps()
	w.converge()
	w.drainResults()
	return out, nil
}

// hostError is an error of the host machine. It does not indicate a bug in the nodes.
type hostError struct{ error }

// base is the simulated time at which a simulation begins.
var base = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// RunSeeds runs n simulations with consecutive seeds from cfg.Seed, one per CPU at a time, until
// ctx is done. It calls onViolation, never concurrently, for each run that violates an invariant.
func RunSeeds(ctx context.Context, cfg Config, n uint64, onViolation func(Config, error)) (total Stats, firstErr error) {
	var next atomic.Uint64
	var mu sync.Mutex // guards the results and onViolation
	var wg sync.WaitGroup

	for range hashworker.CPUs() {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < n && ctx.Err() == nil; i = next.Add(1) - 1 {
				cfg := cfg
				cfg.Seed += i
				out, err := Run(cfg)

				mu.Lock()
				total.Add(out.Stats)
				if err != nil && firstErr == nil {
					firstErr = fmt.Errorf("seed %d: %w", cfg.Seed, err)
				}
				if out.Violation != nil {
					onViolation(cfg, out.Violation)
				}
				mu.Unlock()
			}
		})
	}

	wg.Wait()
	return total, firstErr
}
