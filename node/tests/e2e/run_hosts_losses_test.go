//go:build linux

package e2e

import (
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// A lost network and a host that hangs look alike until the host is reached again.
func TestHosts_losses(t *testing.T) {
	tier.Soak(t)
	inSSHLabs(t, map[string]func(*testing.T, *sshLab){
		"lost_network_does_not_count": func(t *testing.T, l *sshLab) {
			p := l.lap.start("echo 1 | workmanager run --elsewhere --retries 0 --lines --ssh h1 -- " + gatedJob)
			faults := []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL, syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGKILL, syscall.SIGSTOP}
			for i, s := range faults {
				l.h1.awaitLines("started", i+1)
				for pid, name := range l.lap.processes() {
					if strings.HasPrefix(name, "(ssh)") {
						_ = syscall.Kill(pid, s) // it may have ended
					}
				}
			}
			l.h1.awaitLines("started", len(faults)+1)
			l.h1.sh(`touch go`)
			expectExit(p, 0, "1", "1 was interrupted 5 times")
		},
		"job_that_hangs_its_host_fails": func(t *testing.T, l *sshLab) {
			l.h1.sh(`echo 'export FAR_END=$$' >.bashrc`)
			p := l.lap.start(`echo 1 | workmanager run --elsewhere --lines --ssh h1 -- sh -c 'kill -STOP $FAR_END; sleep 100'`)
			expectExit(p, 3, "", "the host was lost 3 times")
			l.h1.signalAll(syscall.SIGCONT)
		},
	})
}
