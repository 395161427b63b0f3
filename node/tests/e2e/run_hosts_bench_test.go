//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// BenchmarkHosts_true runs 200 times true on two hosts with two slots each. The time includes the
// logins, except for GNU parallel, whose ssh masters are already connected. Run it as root:
//
//	go test -run '^$' -bench Hosts_true -benchtime 5x ./node/tests/e2e
func BenchmarkHosts_true(b *testing.B) {
	const ours = `seq 200 | workmanager run -q --elsewhere --lines --label "$1" --ssh `
	for _, c := range []struct{ name, script string }{
		{"workmanager", ours + "2/h1,2/h2 -- true"},
		{"workmanager_40ms", ours + "2/h1-slow,2/h2-slow -- true"},
		{"gnu_ControlMaster", "seq 200 | parallel --will-cite -S 2/h1-master,2/h2-master true"},
	} {
		b.Run(c.name, func(b *testing.B) {
			l := newSSHLab(b)
			l.relay(20*time.Millisecond, 0)
			if strings.HasPrefix(c.name, "gnu") {
				if _, err := exec.LookPath("parallel"); err != nil {
					b.Skip("needs GNU parallel")
				}
				l.lap.sh(`for h in h1 h2; do ssh $h-master true >/dev/null 2>&1; done`)
			} else {
				l.lap.sh(hostnameRun, "--ssh", "h1") // creates the private node's database
			}
			for i := 0; b.Loop(); i++ {
				l.lap.sh(c.script, "run"+strconv.Itoa(i))
			}
		})
	}
}

// BenchmarkHosts_memory reports the laptop's memory with 100 links that each run a job: the peak
// resident size of the run, and the proportional set size of the run and its ssh processes. Run it as root:
//
//	go test -run '^$' -bench Hosts_memory -benchtime 1x ./node/tests/e2e
func BenchmarkHosts_memory(b *testing.B) {
	for b.Loop() {
		l := newSSHLab(b)
		p := l.lap.start(`seq 100 | workmanager run -q --elsewhere --lines --ssh "$1" -- sh -c 'cat >>~/started; exec sleep 1000'`, strings.Repeat("1/h1,", 100))
		l.h1.awaitLines("started", 100)
		var run, all float64
		for pid, name := range l.lap.processes() {
			if all += procMegabytes(b, pid, "smaps_rollup", "Pss"); !strings.HasPrefix(name, "(ssh)") {
				run = max(run, procMegabytes(b, pid, "status", "VmHWM"))
			}
		}
		b.ReportMetric(run, "run-MB")
		b.ReportMetric(all, "with-ssh-MB")
		if !p.Running() {
			b.Fatal("the run has ended")
		}
	}
}

func procMegabytes(b *testing.B, pid int, file, field string) (kiB float64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)) // scanning then fails
	_, value, _ := strings.Cut(string(text), "\n"+field+":")
	if _, err := fmt.Sscan(value, &kiB); err != nil {
		b.Fatalf("%s of process %d: %v", field, pid, err)
	}
	return kiB * 1024 / 1e6
}
