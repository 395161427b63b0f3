//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

// basicSlurmCases run in the long tier, and the others in the soak.
var basicSlurmCases = []string{"sharedDirectoryAndEnvironment", "unsharedDirectoryIsCopied", "scancelMovesJob"}

// TestSlurm_cluster runs the quick cases one after another as ann. Those that wait for Slurm's or
// our timers run meanwhile as bob, each in its own partition.
//
// Guarantee: run.
func TestSlurm_cluster(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	lab := newSlurmLab(t)
	lab.session(t, "bob").expect("echo 1 | workmanager run --slurm 1 --lines -- echo {}", "1") // installs the binary

	type slurmCase struct {
		name string
		test func(*slurmSession)
	}
	var waiting sync.WaitGroup
	defer waiting.Wait()
	for _, c := range []slurmCase{
		{"idleAllocationIsReleased", slurmIdle},
		{"jobStartsOnlyIfItFits", slurmFit},
		{"wallTimeMovesJob", slurmWallTime},
		{"jobOutlastsEveryAllocation", slurmOutlast},
		{"suspendedAllocationIsKept", slurmSuspend},
		{"outagesAndPreemptionCostNothing", func(s *slurmSession) { slurmOutages(s); slurmPreempt(s) }},
		{"memoryAndCheckpoints", func(s *slurmSession) { slurmSizes(s); slurmCheckpoint(s) }},
		{"coresAndGPUs", func(s *slurmSession) { slurmImplied(s); slurmInsideResources(s); slurmNew(s) }},
	} {
		waiting.Go(func() {
			t.Run(c.name, func(t *testing.T) {
				tier.Soak(t)
				c.test(lab.session(t, "bob"))
			})
		})
	}
	for _, c := range []slurmCase{
		{"sharedDirectoryAndEnvironment", slurmShared},
		{"unsharedDirectoryIsCopied", slurmUnshared},
		{"fromLaptop", slurmLaptop},
		{"badRequestIsRefused", slurmRefusals},
		{"abbreviationsAreRefused", slurmAbbreviations},
		{"requestsAreBounded", slurmRequests},
		{"slotsFollowCoresAndMemory", slurmSlots},
		{"loginNodeComputesWithJobsFlag", slurmLocalJobs},
		{"insideAllocation", slurmInside},
		{"scancelMovesJob", slurmCancel},
		{"lostLoginCostsNothing", slurmLoginLost},
		{"interruptLeavesNothing", slurmInterrupt},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !slices.Contains(basicSlurmCases, c.name) {
				tier.Soak(t)
			}

			s := lab.session(t, "ann")
			defer s.root("scancel -u ann")
			c.test(s)
			s.awaitClean()
		})
	}
}

func slurmShared(s *slurmSession) {
	s.expect(`mkdir tools; printf '#!/bin/sh\necho "$SLURM_JOB_NAME,$MODULE,${SLURMD_NODENAME%%?}" >$1.out\n' >tools/sim; chmod +x tools/sim
		export PATH=$PWD/tools:$PATH MODULE=loaded SLURM_LABELIO=1 SLURM_UNBUFFEREDIO=1 SRUN_INPUT=none SRUN_OUTPUT=none SRUN_ERROR=none
		seq 20 | workmanager run --slurm 2 --slurm-args "-J 'my -n 4 \$job' --comment=\"it's\" -N1" --lines -- sim {}
		cat *.out | uniq -c | tr -s ' '`, "20 my -n 4 $job,loaded,n")
}

func slurmUnshared(s *slurmSession) {
	s.isLaptop = true
	s.expect(`echo data >a; workmanager run --slurm 1 a --return '{}.out' -- cp {} {}.out; cat a.out`, "data", "does not share the directory")
	s.finish(s.start(`echo data >a; workmanager run --slurm 1 --shared-fs a -- cat`), 1, "leave out --shared-fs")
}

// slurmLaptop sends random bytes, and a long text without a newline, through ssh and srun and back.
func slurmLaptop(s *slurmSession) {
	s.isLaptop = true
	for _, login := range []string{"--ssh login", "--via 'ssh login sh -l'"} {
		s.expect(`mkdir in res; head -c 6000000 /dev/urandom >in/a.bin; head -c 3000000 /dev/zero >in/b.bin
			printf '#!/bin/sh\ntest "$SLURM_JOB_ID" && tee res/$2.copy <$1\n' >sim; chmod +x sim
			workmanager run `+login+` --slurm 2 in/* --return 'res/{/.}.*' -- ./sim {} {/.} >stdout
			cat in/* | cmp - stdout; cmp in/a.bin res/a.copy; cmp in/b.bin res/b.copy; echo same`, "same")
	}
}

func slurmRefusals(s *slurmSession) {
	for _, c := range []struct {
		flags string
		code  int
		want  string
	}{
		{"--slurm-args '-p nope'", 1, "Slurm refuses the allocation: invalid partition specified: nope"},
		{"--slurm-args --gres=nope", 1, "Slurm refuses the allocation: Invalid generic resource"},
		{"--slurm-args '-c 64' --ssh login", 1, "Slurm refuses the allocation: Requested node configuration"},
		{"--slurm-args '--mem 9G'", 1, "Slurm refuses the allocation"},
		{"--gpus 9", 1, "Slurm refuses the allocation"},
		{"--slurm-args --bogus", 1, "unrecognized option '--bogus'"},
		{"--slurm-args '-n 4'", 2, `cannot have "-n 4"`},
		{"--cores 2 --slurm-args '-c 1'", 1, "-c and --mem in --slurm-args"},
		{"--via 'env PATH=$PWD/bin sh'", 1, "srun is not on the PATH"},
	} {
		s.finish(s.start(`mkdir -p bin; ln -sf /bin/sh /bin/uname bin; echo 1 | workmanager run --slurm 1 --lines `+c.flags+` -- touch started`), c.code, c.want)
	}
	s.root("test ! -e started")
}

// holdUntilGo is a job that records its allocation, and ends once the file "go" exists.
const holdUntilGo = `sh -c 'echo $SLURM_JOB_ID >>started; until test -e go; do sleep 0.2; done' {}`

func slurmRequests(s *slurmSession) {
	const states = "squeue -h -u ann -o %t | sort | xargs"
	// The partition has room for three allocations.
	for _, c := range []struct {
		allocations, jobs int
		want              string
	}{{8, 40, "PD PD R R R"}, {2, 40, "R R"}, {8, 1, "R"}} {
		p := s.start(fmt.Sprintf("rm -f go; seq %d | workmanager run --slurm %d --slurm-args --exclusive --cores 2 --lines -- %s", c.jobs, c.allocations, holdUntilGo))
		s.await(states, c.want)
		if strings.Contains(c.want, "PD") {
			s.awaitStderr(p, "is pending: ")
		}
		for range 4 {
			if got := s.root("sleep 0.1; " + states); got != c.want {
				s.t.Fatalf("--slurm %d with %d jobs: squeue shows %q, want %q", c.allocations, c.jobs, got, c.want)
			}
		}
		s.root("touch go")
		s.finish(p, 0)
		s.awaitClean()
	}
}

func slurmSlots(s *slurmSession) {
	for flags, want := range map[string]string{
		"--slurm-args '-c 2'":                                   "1 2",
		"--slurm-args --exclusive":                              "1 2",
		"--slurm-args '-c 2' --cores 2":                         "1",
		"--slurm-args '-c 2 --mem 300' --memory 200MiB":         "1",
		"--slurm-args '-c 2 --mem-per-cpu 150' --memory 200MiB": "1",
		"--slurm-args '-c 2 --mem-per-cpu 200' --memory 200MiB": "1 2",
	} {
		if got := s.finish(s.start("seq 6 | workmanager run --slurm 1 --lines "+flags+" -- printenv WORKMANAGER_SLOT | sort -u | xargs"), 0); got != want {
			s.t.Errorf("%s: slots %q, want %q", flags, got, want)
		}
	}
}

func slurmLocalJobs(s *slurmSession) {
	s.expect(`seq 3 | workmanager run --slurm 1 --slurm-args --hold -j 1 --lines -- sh -c 'echo ${SLURM_JOB_ID:-login}' | xargs`, "login login login")
}

// slurmInside holds five jobs at once in an allocation with 2, 2 and 1 CPUs.
func slurmInside(s *slurmSession) {
	const script = `seq 5 | workmanager run --slurm 1 --lines -- sh -c 'echo $SLURMD_NODENAME >>started; until test -e go; do sleep 0.2; done' {} && echo ok >result`
	for _, submit := range []string{"salloc -n5 sh job", "sbatch -n5 --wrap 'sh job'; until test -e result; do sleep 0.2; done"} {
		s.root("rm -f started go result")
		p := s.start("echo " + shellWord(script) + " >job; " + submit)
		s.await(`cat started 2>/dev/null | wc -l`, "5")
		if got := s.root("squeue -h -u ann | wc -l; sort started | uniq -c | awk '{print $1}' | sort | xargs"); got != "1\n1 2 2" {
			s.t.Errorf("%s: allocations and jobs per node are %q, want 1 and 1 2 2", submit, got)
		}
		s.root("touch go")
		s.finish(p, 0)
		s.root("test -e result")
		s.awaitClean()
	}
}

// awaitSignal is a script that waits until a trap ends the shell. Slurm signals the processes one by one, so a
// sleep may die before its shell has the signal, and a sleep that starts meanwhile gets none.
const awaitSignal = "while :; do sleep 1 & wait; done"

// trappingJob returns a job that exits with code at SIGTERM, and completes once the file "go" exists.
func trappingJob(code int) string {
	return fmt.Sprintf(`sh -c 'trap "echo partial; exit %d" TERM; test -e go && exec echo complete; echo $SLURM_JOB_ID >>started; %s' {}`, code, awaitSignal)
}

func slurmCancel(s *slurmSession) {
	for n := 1; n <= tier.Repeats(3, 12); n++ { // the order of the signals varies
		code := n / 3 % 2
		p := s.start("rm -f go; echo 1 | workmanager run --slurm 1 --retries 0 --lines -- " + trappingJob(code))
		s.root("touch go; scancel " + s.awaitLine(p, "started", n))
		if got := s.finish(p, 0, "the allocation ended", "CANCELLED"); got != "complete" {
			s.t.Errorf("a job that exits with %d at SIGTERM: stdout is %q, want that of a second attempt", code, got)
		}
	}
}

// slurmInterrupt ends a run that has one running and one pending allocation, and then resumes it.
func slurmInterrupt(s *slurmSession) {
	for _, login := range []string{"", "--ssh login"} {
		command := fmt.Sprintf(`seq 3 >list; exec workmanager run %%s --lines list -- sh -c 'echo $0 >>%s/started; test $0 = 1 || test -e %[1]s/go || sleep 1000; echo $0' {}`, s.cwd)
		for _, kill := range []string{"kill -INT -", "kill -KILL ", "kill -KILL -"} {
			s.t.Logf("%s with %q", kill, login)
			s.root("rm -f go started")
			p := s.start(fmt.Sprintf(command, login+" --slurm 2 --slurm-args '-w n1 -c 2' --cores 2"))
			s.await("grep -sc '[23]' started; true", "1")
			s.await("squeue -h -u ann -o %t | sort | xargs", "PD R")
			s.root(kill + "$(cat $PWD.pid)")
			p.Wait(slurmTimeout)
			s.awaitClean()
		}
		s.root("touch go")
		s.expect(fmt.Sprintf(command, "--slurm 1 --resume"), "1\n2\n3")
	}
}

func slurmIdle(s *slurmSession) {
	p := s.start(`{ echo 1; until test -e go; do sleep 1; done; echo 2; } |
		workmanager run --slurm 1 --slurm-args '-p idle' --lines -- sh -c 'echo $SLURM_JOB_ID >>started' {}`)
	first := s.awaitLine(p, "started", 1)
	began := time.Now()
	s.await("sleep 1; squeue -h -p idle", "")
	if d := time.Since(began); d < 15*time.Second {
		s.t.Errorf("the allocation was released after %v, want 30s", d)
	}
	if got := s.root("sleep 1; squeue -h -p idle; touch go"); got != "" {
		s.t.Errorf("a request without a waiting job: %s", got)
	}
	s.finish(p, 0)
	if s.awaitLine(p, "started", 2) == first {
		s.t.Error("the second job ran in the released allocation")
	}
}

// slurmFit runs a job that takes more than half of the time limit, so the next needs a new allocation.
func slurmFit(s *slurmSession) {
	p := s.start(`seq 2 | workmanager run --slurm 1 --slurm-args '-p fit -t 1' --lines -- sh -c 'echo $SLURM_JOB_ID >>started; test $(wc -l <started) = 2 || sleep 31' {}`)
	s.finish(p, 0)
	if ids := s.lines("started"); len(ids) != 2 || ids[0] == ids[1] {
		s.t.Errorf("jobs started in the allocations %q, want one each in two", ids)
	}
}

func slurmWallTime(s *slurmSession) {
	p := s.start("echo 1 | workmanager run --slurm 1 --slurm-args '-p wall -t 1' --retries 0 --lines -- " + trappingJob(0))
	s.awaitLine(p, "started", 1)
	s.root("touch go")
	if got := s.finish(p, 0, "reached its time limit"); got != "complete" {
		s.t.Errorf("stdout is %q, want that of a second attempt", got)
	}
}

func slurmOutlast(s *slurmSession) {
	p := s.start("echo 1 | workmanager run --slurm 1 --slurm-args '-p outlast -t 1' --lines -- " + holdUntilGo)
	s.awaitLine(p, "started", 3)
	s.finish(p, 3, "lost 3 times", "raise --time")
	if ids := s.lines("started"); len(ids) != 3 || len(slices.Compact(ids)) != 3 {
		s.t.Errorf("the job started in the allocations %q, want three", ids)
	}
}

// BenchmarkSlurm runs 200 jobs of true on three nodes of two CPUs. The binary is installed before.
// Run it as root:
//
//	go test -run '^$' -bench Slurm -benchtime 2x ./node/tests/e2e
func BenchmarkSlurm(b *testing.B) {
	lab := newSlurmLab(b)
	const run = "seq 200 | workmanager run --slurm 3 --slurm-args '-c 2' --lines -- true"
	lab.session(b, "ann").expect(run, "")
	for _, c := range [][2]string{
		{"workmanager", run},
		// sbatch --wait polls at intervals of up to 32 s, which would overstate the time.
		{"array", `sbatch -Q --array 1-200 -o /dev/null --wrap true; while test "$(squeue -h)"; do sleep 0.2; done`},
	} {
		b.Run(c[0], func(b *testing.B) {
			s := lab.session(b, "ann")
			for b.Loop() {
				s.expect(c[1], "")
			}
		})
	}
}
