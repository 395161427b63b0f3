package worker

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/internal/exec"
	"workmanager/node/worker/handler"
	"workmanager/web/client"
)

const (
	fewerSlotsText = "uses fewer slots"
	oversizedText  = "too large by itself"
)

// oomWorker is a worker with 4 slots and 900 bytes of memory, whose kernel's counter is kills.
type oomWorker struct {
	*testScheduler
	worker *programWorker
	kills  int64
	log    bytes.Buffer
}

func newOOMWorker(t *testing.T) *oomWorker {
	w := &oomWorker{testScheduler: newTestScheduler(t, client.Needs{Cores: 4, Memory: 900}), kills: 7}
	w.worker = &programWorker{log: slog.New(slog.NewTextHandler(&w.log, nil)), scheduler: w.scheduler}
	w.worker.oomKills.read = func() int64 { return w.kills }
	return w
}

// begin starts n jobs.
func (w *oomWorker) begin(n int, needs client.Needs) (watches []*oomWatch) {
	for _, t := range w.lease(slices.Repeat([]client.Needs{needs}, n)...) {
		watches = append(watches, w.worker.watchOOM(&client.Taken{Leased: client.Leased{Needs: needs}}, t))
	}
	return watches
}

// kill ends a process for lack of memory.
func (w *oomWorker) kill(peak int64, itsJobs ...*oomWatch) {
	w.kills++
	crash := &exec.Crash{Exit: exec.Exit{Signal: syscall.SIGKILL, Usage: jobs.Usage{MaxRSSBytes: peak}}, Jobs: len(itsJobs)}
	for _, job := range itsJobs {
		job.recordCrash(crash)
	}
}

func (w *oomWorker) end(watches ...*oomWatch) {
	for _, job := range watches {
		w.finish(time.Hour, job.reservation)
	}
}

// wantFree checks how many jobs the worker asks for.
func (w *oomWorker) wantFree(want int) {
	w.t.Helper()
	if got := w.due().jobs; got != want {
		w.t.Errorf("the worker asks for %d jobs, want %d; its log:\n%s", got, want, &w.log)
	}
}

func TestOOM_costsASlotOnlyIfJobsDoNotFitTogether(t *testing.T) {
	killed := exec.Exit{Signal: syscall.SIGKILL}
	for _, tt := range []struct {
		name                  string
		exit                  exec.Exit
		running               int
		newKills, peak, needs int64
		isSandboxed           bool
		wantLog               string
	}{
		{name: "SIGKILL", exit: killed, running: 2, newKills: 1, peak: 599, wantLog: fewerSlotsText},
		{name: "137", exit: exec.Exit{Code: 137}, running: 4, newKills: 1, wantLog: fewerSlotsText},
		{name: "another signal", exit: exec.Exit{Signal: syscall.SIGSEGV}, running: 4, newKills: 1},
		{name: "another code", exit: exec.Exit{Code: 1}, running: 4, newKills: 1},
		{name: "another sender", exit: killed, running: 4},
		{name: "alone", exit: killed, running: 1, newKills: 1},
		{name: "two thirds of the memory", exit: killed, running: 4, newKills: 1, peak: 600, wantLog: oversizedText},
		{name: "at its limit", exit: killed, running: 4, newKills: 1, peak: 200, needs: 200, isSandboxed: true, wantLog: oversizedText},
		{name: "below its limit", exit: killed, running: 4, newKills: 1, peak: 199, needs: 200, isSandboxed: true, wantLog: fewerSlotsText},
		{name: "above a need that is no limit", exit: killed, running: 4, newKills: 1, peak: 300, needs: 200, wantLog: fewerSlotsText},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newOOMWorker(t)
				w.worker.isRegistered = tt.isSandboxed
				all := w.begin(tt.running, client.Needs{Memory: tt.needs})

				w.kills += tt.newKills
				tt.exit.Usage.MaxRSSBytes = tt.peak
				all[0].recordCrash(&exec.Crash{Exit: tt.exit, Jobs: 1})
				w.end(all...)

				if tt.wantLog == fewerSlotsText {
					w.wantFree(3)
				} else {
					w.wantFree(4)
				}
				if log := w.log.String(); !strings.Contains(log, tt.wantLog) || tt.wantLog == "" && log != "" {
					t.Errorf("want %q in the log: %s", tt.wantLog, log)
				}
			})
		})
	}
}

func TestOOM_killBeforeTheJobBeganDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newOOMWorker(t)
		killByHand := func() {
			all := w.begin(2, client.Needs{})
			all[0].recordCrash(&exec.Crash{Exit: exec.Exit{Code: 137}, Jobs: 1})
			w.end(all...)
			w.wantFree(4)
		}

		oversized := w.begin(1, client.Needs{})
		w.kill(900, oversized...)
		w.end(oversized...)
		killByHand()

		w.kills++ // of another program on the machine
		time.Sleep(oomSampleAge)
		killByHand()
	})
}

func TestOOM_eachSlotReturnsAfterFiveMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newOOMWorker(t)
		all := w.begin(4, client.Needs{})
		w.kill(200, all[0])
		w.end(all[0])
		w.wantFree(0)

		time.Sleep(time.Minute)
		w.kill(200, all[1])
		w.end(all[1])
		time.Sleep(4*time.Minute - 1)
		synctest.Wait()
		w.wantFree(0)

		start := time.Now()
		r, _ := w.beginRequest(t.Context())
		if r.jobs != 1 || time.Since(start) != 1 {
			t.Errorf("asked for %d jobs after %s, want 1 after 1ns", r.jobs, time.Since(start))
		}
		w.endRequest(r, nil)

		time.Sleep(time.Minute)
		synctest.Wait()
		w.wantFree(2)
	})
}

func TestOOM_workerKeepsOneSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newOOMWorker(t)
		all := w.begin(4, client.Needs{})
		for _, job := range all {
			w.kill(200, job)
		}
		w.end(all...)
		w.wantFree(1)

		if w.resources.Cores != 4 {
			t.Errorf("the worker offers the nodes %d cores, want 4", w.resources.Cores)
		}
	})
}

func TestOOM_leasedJobsWaitAndOneThatNeedsAllCoresRunsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newOOMWorker(t)
		all := w.begin(3, client.Needs{Cores: 2})
		w.kill(200, all[0])
		w.end(all[0])
		if all[2].reservation.slot != nil {
			t.Error("a waiting job has got the withheld cores")
		}
		w.end(all[1:]...)

		if large := w.lease(client.Needs{Cores: 4}); large[0].slot == nil {
			t.Error("a job of 4 cores waits at an idle worker")
		}
	})
}

func TestOOM_sharedProcessCostsOneSlotUnlessOneOfItsJobsIsOversized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newOOMWorker(t)
		all := w.begin(4, client.Needs{})
		w.kill(900, all...)
		w.end(all[1:]...)
		w.wantFree(2)

		w.kill(900, all[0])
		w.end(all[0])
		w.wantFree(4)
	})
}

// risingCounter returns options with which the kernel seems to kill processes all the time.
func risingCounter() Options {
	var kills atomic.Int64
	return Options{oomKills: func() int64 { return kills.Add(1) }}
}

func TestOOM_programCostsASlotUnlessTheWorkerHasKilledIt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, tt := range []struct {
		name, script string
		timeout      time.Duration
		want         int
	}{
		{"SIGKILL", "kill -9 $$", 0, 1},
		{"137", "exit 137", 0, 1},
		{"timeout", "trap 'exit 137' TERM; sleep 600 & wait", 200 * time.Millisecond, 0},
		{"limit", "echo file size limit exceeded >&2; exit 137", 0, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, g := startNodeWithStoppedClock(t), newGate(t)
			kinds := []Kind{{"a", "echo $$ >>'" + string(g) + ".runs'; sleep 600"}, {"b", tt.script}}
			w := startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
				return Work(ctx, cfg, c, kinds, risingCounter())
			})
			submit(t, c, fakeJob())
			g.awaitRuns(t, 1)

			got := handle(t, c, client.Task{Kind: "b", Retries: -1, Needs: client.Needs{Timeout: tt.timeout}})
			w.stop()
			if log := w.log.String(); got.Rank != jobs.Failed || strings.Count(log, fewerSlotsText) != tt.want {
				t.Errorf("want a failure and %d slots fewer, got %q; the log:\n%s", tt.want, got.Err, log)
			}
		})
	}
}

func TestOOM_handlerProcessCostsOneSlotUnlessThePoolHasKilledIt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	hang := fakeJob("hang")
	hang.Needs.Timeout = time.Millisecond
	for _, tt := range []struct {
		name       string
		perProcess int
		timing     handler.Timing
		culprit    client.Task
		want       int
	}{
		{"own process", 1, patientTiming, fakeJob("crash"), 1},
		{"shared process", 4, patientTiming, fakeJob("crash-once"), 1},
		{"timeout", 4, quickTiming, hang, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, g := startNodeWithStoppedClock(t), newGate(t)
			h := Handlers{Command: []string{os.Args[0], fakeArgument}, PerProcess: tt.perProcess, timing: tt.timing}
			w := startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
				cfg.Cores = 4
				return workWithHandlers(ctx, cfg, c, h, risingCounter())
			})
			submitAll(t, c, 2, func(int) client.Task { return g.job() })
			g.awaitRuns(t, 2)

			tt.culprit.Args = append(tt.culprit.Args, string(g)+".crashed")
			id := submit(t, c, tt.culprit)
			switch tt.name {
			case "shared process": // the jobs run again, one at a time
				g.awaitRuns(t, 3)
				g.open(t)
			case "timeout": // the kill waits for the other jobs
				g.open(t)
			}
			awaitHandled(t, c, id)
			g.open(t)
			w.stop()

			if log := w.log.String(); strings.Count(log, fewerSlotsText) != tt.want {
				t.Errorf("want %d slots fewer; the log:\n%s", tt.want, log)
			}
		})
	}
}
