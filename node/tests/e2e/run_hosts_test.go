//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// gatedRun runs four jobs without retries. A job records its start in ~/started, and waits for
// ~/go on its machine. The arguments are further flags.
const gatedRun = `seq 4 >list; echo $$ >pid; exec workmanager run --elsewhere --retries 0 --lines "$@" -- ` + gatedJob + ` <list`
const gatedJob = `sh -c 'read n; echo $n >>~/started; until [ -e ~/go -o -e ~/go$n ]; do sleep 0.2; done; echo $n'`

// hostnameRun prints the name of the host that ran its one job.
const hostnameRun = `echo x | workmanager run --elsewhere --lines "$@" -- hostname`

// inSSHLabs runs each test in its own lab.
func inSSHLabs(t *testing.T, tests map[string]func(*testing.T, *sshLab)) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(tests)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tests[name](t, newSSHLab(t))
		})
	}
}

func TestHosts_start(t *testing.T) {
	tier.Long(t)
	inSSHLabs(t, map[string]func(*testing.T, *sshLab){
		"binary_is_sent_once_by_two_first_logins": func(t *testing.T, l *sshLab) {
			l.h1.sh(`rm -r .cache; echo 'echo Welcome; printf "no newline"; echo warning >&2' >.bashrc`)
			expectExit(l.lap.start(`seq 2 | workmanager run --elsewhere --lines --ssh 1/h1,1/h1-b -- sh -c 'touch ~/job$(cat); until [ -e ~/job1 -a -e ~/job2 ]; do sleep 0.1; done; hostname'`), 0, "h1 h1")
			const list = `cmp "$1" /srv/bin/workmanager; find .cache -type f -printf '%p %i\n'`
			before := l.h1.sh(list, cachedBinary())
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1"), 0, "h1")
			if after := l.h1.sh(list, cachedBinary()); after != before || strings.Contains(after, "\n") {
				t.Errorf("the cache had %q, and then %q; want one unchanged file", before, after)
			}
			l.h1.awaitClean()
		},
		"damaged_binary_is_replaced_without_gzip": func(t *testing.T, l *sshLab) {
			l.h1.root(`mount --bind /dev/null "$(command -v gzip)"`)
			l.h1.sh(`cp --remove-destination /srv/bin/workmanager "$1"; printf damage | dd of="$1" bs=1M seek=9 conv=notrunc`, cachedBinary())
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1"), 0, "h1")
			l.h1.sh(`cmp "$1" /srv/bin/workmanager`, cachedBinary())
		},
		"other_login_shells": func(t *testing.T, l *sshLab) {
			harness.Need(t, true, "tcsh", "fish")
			for _, shell := range []string{"tcsh", "fish"} {
				l.h1.root(`users=$(sed "/^ann:/s#[^:]*\$#$(command -v "$1")#" /etc/passwd); echo "$users" >/etc/passwd`, shell)
				l.h1.sh(`echo 'echo hello' >.cshrc; mkdir -p .local/share/fish/generated_completions`)
				expectExit(l.lap.start(`echo x | workmanager run --elsewhere --lines --ssh h1 --label "$1" -- sh -c 'basename $SHELL'`, shell), 0, shell)
			}
		},
		"unusable_home_falls_back_to_tmp": func(t *testing.T, l *sshLab) {
			l.h1.root(`mount --bind /dev/null "$(command -v gzip)"`) // also saves the time for compression
			for _, options := range []string{"ro", "noexec", "size=1m"} {
				l.h1.root(`mount -t tmpfs -o "$1",uid=2277 home /home/ann`, options)
				expectExit(l.lap.start(hostnameRun, "--ssh", "h1", "--label", options[:2]), 0, "h1")
				if left := l.h1.sh(`find . -type f`); left != "" {
					t.Errorf("%s: left %s", options, left)
				}
				l.h1.awaitClean()
			}
			l.h1.root(`mount -t tmpfs -o ro tmp /tmp; mount -t tmpfs -o size=1m tmp /var/tmp`)
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1"), 1, "", "cannot install or start workmanager", "No space left on device")
		},
		"other_platform_needs_its_binary": func(t *testing.T, l *sshLab) {
			l.h1.sh(`mkdir bin; printf '#!/bin/sh\necho Linux riscv64\n' >bin/uname; chmod +x bin/uname; echo 'PATH=~/bin:$PATH' >.bashrc`)
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1"), 1, "", "GOOS=linux GOARCH=riscv64 go build -o /srv/bin/workmanager-linux-riscv64")
			l.lap.root(`ln -s workmanager /srv/bin/workmanager-linux-riscv64`)
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1"), 0, "h1")
		},
		"refusals_without_terminal": func(t *testing.T, l *sshLab) {
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1-new"), 1, "", "h1-new: Host key verification failed. Log in once with ssh")
			expectExit(l.lap.start(hostnameRun, "--ssh", "bob@h1"), 1, "", "Permission denied (")
			expectExit(l.lap.start(hostnameRun, "--ssh", "h1,-v"), 2, "", "cannot start with a hyphen")
		},
		"at_most_eight_logins_at_once": func(t *testing.T, l *sshLab) {
			l.h1.sh(`echo 'echo x >>logins; until [ -e open ]; do sleep 0.2; done' >.bashrc`)
			p := l.lap.start(gatedRun, "--ssh", strings.Repeat("1/h1,", 10))
			l.h1.awaitLines("logins", 8)
			harness.Pause(time.Second) // time for a ninth login
			if n := len(l.h1.lines("logins")); n != 8 {
				t.Errorf("%d logins at once, want 8", n)
			}
			l.h1.sh(`touch open`)
			l.h1.awaitLines("logins", 10)
			l.h1.sh(`touch go`)
			expectExit(p, 0, "1 2 3 4")
			l.h1.awaitClean()
		},
		"file_beyond_the_limit_of_a_node": func(t *testing.T, l *sshLab) {
			expectExit(l.lap.start(`truncate -s 65M big; workmanager run --elsewhere --ssh h1 big --return '{}.copy' -- cp {} {}.copy; cmp big big.copy`), 0, "")
		},
	})
}

func TestHosts_terminal(t *testing.T) {
	tier.Soak(t)
	inSSHLabs(t, map[string]func(*testing.T, *sshLab){
		"prompts_come_one_at_a_time": func(t *testing.T, l *sshLab) {
			screen, typeKeys := l.terminal()
			typeKeys("seq 4 | workmanager run --elsewhere --lines --ssh 1/h1-new,1/h2-new,h1:1 -- " + gatedJob + "; echo exit=$?\n")
			for i, prompt := range []string{"[fingerprint])? ", "password: ", "[fingerprint])? ", "password: "} {
				harness.Poll(t, sshTimeout, "the prompt "+prompt, func() string {
					if text := screen.Out.String(); strings.Count(text, prompt) <= i/2 {
						return fmt.Sprintf("%q", text)
					}
					return ""
				})
				harness.Pause(time.Second) // time for the progress bar, a notice or another prompt to interfere
				if text := screen.Out.String(); !strings.HasSuffix(text, prompt) || strings.Count(text, prompt) != i/2+1 {
					t.Fatalf("the screen does not end with one new prompt %q: %q", prompt, text)
				}
				typeKeys([]string{"yes\n", "sesame\n"}[i%2])
			}
			awaitOutput(screen, "Connection refused")
			l.h1.awaitLines("started", 1)
			l.h2.awaitLines("started", 1)
			l.h1.sh(`touch go`)
			l.h2.sh(`touch go`)
			awaitOutput(screen, "exit=0")
			if text := screen.Out.String(); strings.Contains(text, "sesame") {
				t.Errorf("the password was echoed: %q", text)
			}
		},
		"ctrl_C_at_a_prompt": func(t *testing.T, l *sshLab) {
			screen, typeKeys := l.terminal()
			typeKeys("echo x | workmanager run --elsewhere --lines --ssh bob@h1 -- cat\n")
			awaitOutput(screen, "password: ")
			typeKeys("\x03")
			harness.Poll(t, sshTimeout, "the shell's prompt", func() string {
				if text := screen.Out.String(); strings.Count(text, "ready> ") < 2 {
					return fmt.Sprintf("%q", text)
				}
				return ""
			})
			typeKeys("echo exit=$? $(stty -a | grep -o -- '-*echo ')\n")
			awaitOutput(screen, "exit=130 echo")
			l.h1.awaitClean()
		},
		"ctrl_Z_suspends_programs_until_fg": func(t *testing.T, l *sshLab) {
			screen, typeKeys := l.terminal()
			typeKeys("echo 1 | workmanager run --elsewhere --lines --ssh h1 -- " + gatedJob + "\n")
			l.h1.awaitLines("started", 1)
			typeKeys("\x1a")
			awaitOutput(screen, "Stopped")
			harness.Pause(11 * time.Second) // longer than a link may be silent
			// A shell is in state D if its child was stopped before the exec.
			if states := fmt.Sprint(l.h1.processes()); !strings.Contains(states, "(sh) T") && !strings.Contains(states, "(sh) D") {
				t.Errorf("no program is stopped: %s", states)
			}
			l.h1.sh(`touch go`)
			typeKeys("fg; echo exit=$?\n")
			awaitOutput(screen, "exit=0")
			if started := l.h1.lines("started"); len(started) != 1 {
				t.Errorf("the job started %d times, want once:\n%s", len(started), screen.Out.String())
			}
		},
	})
}

func TestHosts_faults(t *testing.T) {
	tier.Soak(t)
	// A host is lost with two jobs, which move without a retry. The host then rejoins and runs them.
	lose := func(s syscall.Signal, reason string, restore func(*sshMachine)) func(*testing.T, *sshLab) {
		return func(t *testing.T, l *sshLab) {
			p := l.lap.start(gatedRun, "--ssh", "2/h1,2/h2")
			l.h1.awaitLines("started", 2)
			l.h2.awaitLines("started", 2)
			l.h2.signalAll(s)
			began := time.Now()
			awaitOutput(p, "h2: connection lost: "+reason)
			if d := time.Since(began); d > 3*10*time.Second {
				t.Errorf("the loss was noticed after %v, want 10 s", d)
			}
			restore(l.h2)
			l.h2.awaitLines("started", 4)
			l.h2.signalAll(syscall.SIGKILL)
			l.h1.sh(`touch go`)
			expectExit(p, 0, "1 2 3 4", "h2: connected")
			if started := l.h1.lines("started"); len(started) != 4 {
				t.Errorf("h1 ran %v, want all four jobs", started)
			}
		}
	}
	// A run ends after two jobs, and resumes on another host.
	interrupt := func(kill string) func(*testing.T, *sshLab) {
		return func(t *testing.T, l *sshLab) {
			p := l.lap.start(gatedRun, "--ssh", "2/h1")
			l.h1.awaitLines("started", 2) // otherwise job 4, sent ahead, may take the slot of job 1
			l.h1.sh(`touch go1 go2`)
			l.h1.awaitLines("started", 4)
			awaitOutput(p, "1\n2\n")
			l.lap.sh(kill)
			p.Wait(sshTimeout)
			l.h1.awaitClean()
			l.lap.awaitClean()
			l.h2.sh(`touch go`)
			if out := l.lap.sh(gatedRun, "--ssh", "1/h2"); !strings.HasSuffix(out, "3\n4") || !slices.Equal(slices.Sorted(slices.Values(l.h2.lines("started"))), []string{"3", "4"}) {
				t.Errorf("the second run printed %q and started %v, want jobs 3 and 4", out, l.h2.lines("started"))
			}
		}
	}
	inSSHLabs(t, map[string]func(*testing.T, *sshLab){
		"host_dies_and_rejoins":  lose(syscall.SIGKILL, "", (*sshMachine).startSSHD),
		"host_hangs_and_rejoins": lose(syscall.SIGSTOP, "no response", func(m *sshMachine) { m.signalAll(syscall.SIGCONT) }),
		"ctrl_C":                 interrupt(`kill -INT -"$(cat pid)"`),
		"kill_9":                 interrupt(`kill -KILL "$(cat pid)"`),
		"host_is_unreachable": func(t *testing.T, l *sshLab) {
			l.h2.signalAll(syscall.SIGKILL)
			expectExit(l.lap.start(hostnameRun, "--ssh", "h2"), 1, "", "no host can run the jobs", "Connection refused")
			p := l.lap.start(gatedRun, "--ssh", "1/h1,1/h2")
			l.h1.awaitLines("started", 1)
			awaitOutput(p, "h2: ssh: connect to host 127.0.0.12 port 22: Connection refused")
			harness.Pause(time.Second) // time for further attempts
			l.h2.sh(`touch go`)
			l.h2.startSSHD()
			l.h2.awaitLines("started", 1)
			l.h1.sh(`touch go`)
			if expectExit(p, 0, "1 2 3 4"); strings.Count(p.Log.String(), "workmanager: h2: ssh:") != 1 {
				t.Error("want one line about the unreachable host")
			}
		},
		"job_kills_its_host": func(t *testing.T, l *sshLab) {
			l.h1.sh(`echo 'export FAR_END=$$' >.bashrc`)
			// The slow first attempt keeps a delayed third one from passing the probation.
			p := l.lap.start(`seq 3 | workmanager run --elsewhere --lines --ssh 1/h1 -- sh -c 'read n; [ $n != 2 ] || { [ -e ~/kills ] || sleep 3; echo x >>~/kills; kill -9 $FAR_END; sleep 100; }; echo $n'`)
			if expectExit(p, 3, "1 3", "the host was lost 3 times"); len(l.h1.lines("kills")) != 3 {
				t.Errorf("the job ran %d times, want 3", len(l.h1.lines("kills")))
			}
			l.h1.sh(`rm -rf /tmp/workmanager-*`) // only the next link removes the directory of a killed far end
			l.h1.awaitClean()
		},
		"host_lacks_the_program": func(t *testing.T, l *sshLab) {
			l.h1.sh(`mkdir bin; printf '#!/bin/sh\nuntil [ -e ~/go ]; do sleep 0.1; done; hostname\n' >bin/sim; chmod +x bin/sim; echo 'PATH=~/bin:$PATH' >.bashrc`)
			p := l.lap.start(`seq 12 | workmanager run --elsewhere --retries 0 --lines --ssh 1/h1,4/h2 -- sim`)
			awaitOutput(p, "h2 cannot run")
			harness.Pause(time.Second) // time for two more failures
			l.h1.sh(`touch go`)
			expectExit(p, 0, strings.TrimSpace(strings.Repeat("h1 ", 12)), "sim is not installed", "h2 is set aside")
		},
		"laptop_sleeps": func(t *testing.T, l *sshLab) {
			p := l.lap.start(gatedRun, "--ssh", "2/h1")
			l.h1.awaitLines("started", 2) // otherwise job 4, sent ahead, may take the slot of job 1
			l.h1.sh(`touch go1 go2`)
			l.h1.awaitLines("started", 4)
			awaitOutput(p, "1\n2\n")
			l.lap.signalAll(syscall.SIGSTOP)
			l.h1.awaitClean()
			l.h1.sh(`touch go`)
			l.lap.signalAll(syscall.SIGCONT)
			_ = p.Cmd.Process.Signal(syscall.SIGCONT) // nsenter stops with its child; wait reports a dead process
			expectExit(p, 0, "1 2 3 4")
			if started := slices.Sorted(slices.Values(l.h1.lines("started"))); !slices.Equal(started, []string{"1", "2", "3", "3", "4", "4"}) {
				t.Errorf("started %v, want only jobs 3 and 4 twice", started)
			}
		},
		"slow_link_is_not_a_loss": func(t *testing.T, l *sshLab) {
			l.relay(20*time.Millisecond, 100_000) // the upload takes longer than a link may be silent
			p := l.lap.start(`head -c 1100000 /dev/urandom >big; workmanager run --elsewhere --ssh h1-slow big -- wc -c`)
			if expectExit(p, 0, "1100000"); strings.Contains(p.Log.String(), "lost") {
				t.Error("the link was lost")
			}
		},
	})
}
