package worker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/jobstest"
)

// pod starts one worker after another, with the same slotsFile.
type pod struct {
	t     *testing.T
	path  string
	kills int64 // the machine's counter
}

func newPod(t *testing.T) *pod {
	return &pod{t: t, path: filepath.Join(t.TempDir(), "slots"), kills: 7}
}

// start starts a worker with 4 slots, and checks how many it uses.
func (p *pod) start(wantSlots int) (w *oomWorker, exit func()) {
	p.t.Helper()
	w = newOOMWorker(p.t)
	exit = w.worker.withholdAfterGroupKill(slotsFile{path: p.path, machineKills: func() int64 { return p.kills }})
	w.wantFree(wantSlots)
	return w, exit
}

func TestGroupKill_halvesTheSlotsDownToOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t)
		for _, slots := range []int{4, 2, 1, 1} {
			w, _ := p.start(slots)
			if hasWarned := strings.Contains(w.log.String(), fewerSlotsText); hasWarned != (slots < 4) {
				t.Errorf("with %d slots, got the log %q", slots, &w.log)
			}
			p.kills += 5
		}
	})
}

func TestGroupKill_slotsReturnAfterFifteenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t)
		jobstest.Check(t, os.WriteFile(p.path, []byte("4 6\n"), 0o600)) // of a worker that was killed since
		w, _ := p.start(2)
		time.Sleep(15*time.Minute - 1)
		synctest.Wait()
		w.wantFree(2)
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		w.wantFree(4)

		p.kills++
		p.start(2)
	})
}

func TestGroupKill_otherRestartsCostNoSlot(t *testing.T) {
	for name, end := range map[string]func(p *pod, exit func()){
		"exit beside another pod's kill": func(p *pod, exit func()) { p.kills++; exit() },
		"SIGKILL by an operator":         func(*pod, func()) {},
		"damaged file":                   func(p *pod, _ func()) { p.kills++; jobstest.Check(p.t, os.WriteFile(p.path, []byte("4"), 0o600)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPod(t)
				_, exit := p.start(4)
				end(p, exit)
				p.start(4)
			})
		})
	}
}

func TestGroupKill_workerRunsWithoutItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t)
		p.path = filepath.Join(p.path, "missing", "slots")
		if w, _ := p.start(4); !strings.Contains(w.log.String(), "cannot record the slots") {
			t.Errorf("got the log %q, want a warning", &w.log)
		}
	})
}
