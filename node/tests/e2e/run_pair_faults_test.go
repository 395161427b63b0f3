//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

// One of two machines is lost during a run, with its node, disk and two workers. Clients and
// workers were given only that node's address.
//
// Guarantee: lost-disks.
func TestRun_onAPairSurvivesMachineLoss(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newSite(t)
	var workers []*harness.Process
	for i := range 4 {
		workers = append(workers, s.worker(s.nodes()[i/2].host, fmt.Sprint("w", i), s.a))
	}
	files := tier.Repeats(200, 500)
	w := s.newWorkload(files, "")
	run := s.run(w, "--elsewhere --out out/{} -- ./shout", s.a)
	s.awaitStatus(s.a, "four workers are in the middle", func(k api.KindStatus) bool { return k.Workers >= 4 && int(k.Completed) >= files*2/5 })
	s.net.Both(s.a.host, s.b.host, netsim.Rule{Cut: true}) // a dead machine drops packets instead of refusing connections
	s.net.Both(s.a.host, s.desk, netsim.Rule{Cut: true})
	workers[0].Signal(syscall.SIGKILL)
	workers[1].Signal(syscall.SIGKILL)
	s.a.Kill()
	s.a.wipe()
	w.check(run)
	s.net.Heal()
	s.start(s.a)
	s.awaitClean()
}

// The only disk with a run's jobs is lost, together with the outputs that were waiting for the
// first job.
func TestRun_onAPairSurvivesLossOfOnlyCopy(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, c := range []struct {
		name, line string
		replaced   bool
	}{
		{"replaced", "--elsewhere -- ./shout {}", true},
		{"gone", "--elsewhere -- ./shout {}", false},
		{"here", "--jobs 2 -- ./shout {} .", false}, // a directory is not uploaded
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			gate := filepath.Join(t.TempDir(), "gate")
			w := s.newWorkload(4, "while [ $1 = f0 -a ! -e "+gate+" ]; do sleep 0.05; done")
			s.worker(s.desk, "w0", s.a)
			s.worker(s.desk, "w1", s.a)
			s.net.Both(s.a.host, s.b.host, netsim.Rule{Cut: true})
			run := s.run(w, c.line, s.a)
			s.awaitStatus(s.a, "all but the first are done", func(k api.KindStatus) bool { return k.Completed == 3 && k.Leased == 1 })
			harness.Pause(500 * time.Millisecond) // usually enough for the run to notice; any timing must pass
			s.a.Kill()
			s.a.wipe()
			s.net.Heal()
			if c.replaced {
				s.start(s.a)
			}
			if err := os.WriteFile(gate, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			w.check(run)
			if !c.replaced {
				s.start(s.a)
			}
			s.awaitClean()
		})
	}
}

func TestRun_onAPairIgnoresNodeOrder(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	s := newSite(t)
	w := s.newWorkload(2, "")
	ids := func(nodes ...*pairNode) string {
		run := s.run(w, "--detach -- ./shout", nodes...)
		run.Wait(harness.DownTimeout)
		return run.Out.String()
	}
	if ab, ba := ids(s.a, s.b), ids(s.b, s.a); ab != ba || strings.Count(ab, "\n") != 2 {
		t.Errorf("the jobs are %q, and the other way round %q", ab, ba)
	}
}

// The test kills, freezes and partitions nodes, wipes their disks and kills workers during runs of
// every form. WORKMANAGER_E2E_FAULTS sets the number of faults.
func TestRun_onAPairSurvivesRandomFaults(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	s := newSite(t)
	workers := map[*pairNode]*harness.Process{}
	hire := func(n *pairNode) { workers[n] = s.worker(n.host, "at-"+n.label, n) }
	hire(s.a)
	hire(s.b)
	moment := func(most int) { harness.Pause(time.Duration(s.rng.IntN(most)) * time.Millisecond) }
	cut := func(a, b *netsim.Host) {
		s.net.Set(a, b, netsim.Rule{Cut: true})
		if s.rng.IntN(3) > 0 {
			s.net.Set(b, a, netsim.Rule{Cut: true})
		}
		moment(1500)
		s.net.Heal()
	}
	faults := []func(n *pairNode){
		func(n *pairNode) { n.Kill(); moment(500); s.start(n) },
		func(n *pairNode) { cut(n.host, n.other().host) },
		func(n *pairNode) { s.awaitRedundant(); n.Kill(); n.wipe(); s.start(n) },
		func(n *pairNode) { n.pauseProcess(); moment(1500); n.resume() },
		func(n *pairNode) { cut(n.host, s.desk) },
		func(n *pairNode) { workers[n].Signal(syscall.SIGKILL); n.Kill(); s.start(n); hire(n) },
		func(n *pairNode) { n.Kill(); n.other().Kill(); s.start(n); s.start(n.other()) },
	}
	// Without retries: no fault may count as a failure of the program.
	lines := []string{"--elsewhere -- ./shout", "--out out/{} -- ./shout {}", "--elsewhere --out out/{} -- ./shout", "-- ./shout {} ."}
	const files = 20
	works, runs, outputs := make([]*upperWorkload, len(lines)), make([]*harness.Process, len(lines)), 0
	count := harness.EnvInt(t, "WORKMANAGER_E2E_FAULTS", 40)
	for i := range count {
		for k, line := range lines {
			if runs[k] != nil {
				if runs[k].Running() {
					continue
				}
				works[k].check(runs[k])
			}
			works[k] = s.newWorkload(files, "sleep 0.05")
			runs[k] = s.run(works[k], "--retries 0 --jobs 1 "+line, s.nodes()[k%2], s.nodes()[1-k%2])
			outputs += files
			harness.Poll(t, harness.UpTimeout, "the run has begun", func() string { // a run exits immediately if it finds no node
				if runs[k].Running() && runs[k].Log.String() == "" {
					return "it says nothing"
				}
				return ""
			})
		}
		moment(500)
		fault, n := i, s.nodes()[s.rng.IntN(2)]
		if i >= len(faults) {
			fault = s.rng.IntN(len(faults))
		}
		t.Logf("%s step %d: fault %d at %s", time.Now().Format("15:04:05.000"), i, fault, n.label)
		faults[fault](n)
	}
	for k := range runs {
		works[k].check(runs[k])
	}
	s.awaitClean()
	t.Logf("%d faults, %d right outputs", count, outputs)
}
