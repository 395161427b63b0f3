//go:build linux

package e2e

import (
	"fmt"
	"runtime"
	"strings"
	"time"

	"workmanager/node/tests/e2e/harness"
)

// This file has the cases of TestSlurm_cluster about interruptions, outages, cores and GPUs.

// slurmSuspend suspends an allocation for longer than a link may be silent: first one that the run
// has requested, and then a batch job with the run in it.
func slurmSuspend(s *slurmSession) {
	const run = "echo 1 | workmanager run --slurm 1 --slurm-args '-p pause -t 10' --lines -- " + holdUntilGo
	for _, script := range []string{run, "echo " + shellWord(run+" && touch done") + " >job; sbatch -p pause -t 10 --wrap 'sh job'; until test -e done; do sleep 0.5; done"} {
		s.root("rm -f go started")
		p := s.start(script)
		id := s.awaitLine(p, "started", 1)
		s.root("scontrol suspend " + id)
		if script == run {
			s.awaitStderr(p, "Slurm has suspended the allocation")
		}
		harness.Pause(12 * time.Second)
		s.root("scontrol resume " + id + "; touch go")
		s.finish(p, 0)
		if started := s.lines("started"); len(started) != 1 {
			s.t.Errorf("%s: the job started in the allocations %q, want one", script, started)
		}
	}
}

// slurmOutages starts runs while Slurm accepts no request, and then ends the outage.
func slurmOutages(s *slurmSession) {
	// The lab has no accounting database, which submit limits need.
	const limitedSrun = `#!/bin/sh
test -e limit || exec /usr/bin/srun "$@"
echo "srun: error: QOSMaxSubmitJobPerUserLimit
srun: error: Unable to allocate resources: Job violates accounting/QOS policy (job submit limit, user's size and/or time limits)" >&2; exit 1`
	const run = "echo 1 | PATH=$PWD/bin:$PATH SLURM_CONF=$PWD/slurm.conf workmanager run --slurm 1 --slurm-args '-p low' --lines -- echo {}"
	const cutOff = "sed -i 's/^MessageTimeout.*/MessageTimeout=1\\nSlurmctldPort=7099/' slurm.conf"
	const inAllocation = "salloc -Q -p low sh -c "
	s.root("mkdir bin; echo " + shellWord(limitedSrun) + " >bin/srun; chmod 755 bin bin/srun; cp /etc/slurm/slurm.conf .")
	for _, c := range []struct{ script, begin, message, end string }{
		{inAllocation + shellWord(run), cutOff, "trying again for up to 10 minutes", "cp /etc/slurm/slurm.conf ."},
		{run, cutOff, "Unable to contact slurm controller (connect failure); trying again for up to 10 minutes", "cp /etc/slurm/slurm.conf ."},
		{run, "scontrol update NodeName=n9 State=drain Reason=test", "is pending: ", "scontrol update NodeName=n9 State=resume"},
		{run, "scontrol update PartitionName=low State=drain", "Required partition not available", "scontrol update PartitionName=low State=up"},
		{run, "touch limit", "QOSMaxSubmitJobPerUserLimit", "rm limit"},
	} {
		s.root(c.begin)
		p := s.start(c.script)
		s.awaitStderr(p, c.message)
		s.root(c.end)
		if got := s.finish(p, 0); got != "1" {
			s.t.Errorf("%s: stdout is %q, want 1", c.begin, got)
		}
	}
}

// slurmPreempt ends the allocation of one job three times in each way. Three counted losses would fail the job.
func slurmPreempt(s *slurmSession) {
	const preempt = "srun -Q -p urgent -c 2 true"
	p := s.start("echo 1 | workmanager run --slurm 1 --slurm-args '-p low -c 2' --retries 0 --lines -- " + holdUntilGo)
	n := 0
	for _, end := range []string{"scancel $id", preempt, "scontrol update PartitionName=low GraceTime=5; " + preempt} {
		for range 3 {
			n++
			s.root("id=" + s.awaitLine(p, "started", n) + "; " + end)
		}
	}
	s.awaitLine(p, "started", n+1)
	s.root("touch go")
	s.finish(p, 0, "PREEMPTION", "1 was interrupted 5 times")
}

func slurmImplied(s *slurmSession) {
	const run = "seq 2 | workmanager run --slurm 1 --lines %s -- sh -c 'echo $SLURM_CPUS_ON_NODE:$CUDA_VISIBLE_DEVICES' {} | sort -u"
	for flags, want := range map[string]string{
		"--slurm-args '-p pair' --cores 2 --gpus 3":                          "2:0,1,2",
		"--slurm-args '-p pair --cpus-per-task 2 -G 1' --cores 1 --gpus 1":   "2:0",
		"--slurm-args '-p pair --cpus-per-gpu 2 --gres gpu:1' --cores 2":     "2:0",
		"--slurm-args '-p pair --exclusive --gres=gpu:2' --cores 1 --gpus 2": "2:0,1",
	} {
		s.expect(fmt.Sprintf(run, flags), want)
	}
	s.expect("echo 1 | workmanager run --slurm 1 --slurm-args '-p pair' --lines -- srun echo {}", "1")
}

// slurmInsideResources checks that the jobs get all CPUs and GPUs of an allocation, whatever its tasks are.
func slurmInsideResources(s *slurmSession) {
	// Each job waits until all have started.
	const run = `rm -f gpus; seq %[1]d | workmanager run --slurm 1 --gpus 2 --lines -- sh -c 'echo $SLURMD_NODENAME:$CUDA_VISIBLE_DEVICES >>gpus
		until test $(wc -l <gpus) = %[1]d; do sleep 0.2; done' {}; sort gpus | xargs`
	for _, c := range []struct{ options, want string }{
		{"-n2 -w n10 --gpus-per-task=2", "n10:0,1 n10:2,3"},
		{"-n2 -w n10 --ntasks-per-gpu=1", "n10:0,1"},
		{"-n4 --gpus=6", "n10:0,1 n10:2,3 n11:0,1"},
		{"-N2 --gres=gpu:2", "n10:0,1 n11:0,1"},
	} {
		script := fmt.Sprintf(run, strings.Count(c.want, ":"))
		s.expect("salloc -Q -p pair "+c.options+" sh -c "+shellWord(script), c.want)
	}
	const inTask = `test $SLURM_PROCID = 1 || echo 1 | workmanager run --slurm 1 --lines -- sh -c 'srun true && env -u OMP_NUM_THREADS nproc' {}`
	if got := s.finish(s.start("srun -p pair -N1 -n2 sh -c "+shellWord(inTask)), 0); got == "1" && runtime.NumCPU() > 1 {
		s.t.Error("the slots are bound to the CPU of the task in which the run was started")
	}
}

// slurmNew starts a run in a batch job whose options would not suit the new allocation.
func slurmNew(s *slurmSession) {
	const job = `echo 1 | workmanager run --slurm 1 --slurm-new --slurm-args '-p pair -c 2' --lines -- \
		sh -c 'test $SLURM_JOB_ID != $1 && echo $SLURM_CPUS_ON_NODE,$CUDA_VISIBLE_DEVICES,$SLURM_MEM_PER_NODE' {} $SLURM_JOB_ID >result 2>&1; touch done`
	s.expect("echo "+shellWord(job)+` >job; sbatch -Q -p pair -N1 -n2 --ntasks-per-gpu=1 --mem 100 --wrap 'sh job'
		until test -e done; do sleep 0.2; done; grep -x 2,, result || cat result`, "2,,")
}

// slurmLoginLost breaks the connection to the login node three times during one job.
func slurmLoginLost(s *slurmSession) {
	job := fmt.Sprintf(`sh -c 'echo $SLURM_JOB_ID >>%s/started; until test -e %[1]s/go; do sleep 0.2; done' {}`, s.cwd)
	p := s.start("echo 1 | workmanager run --slurm 1 --via 'echo $$ >ssh.pid; exec ssh login sh' --retries 0 --lines -- " + job)
	for n := 1; n <= 3; n++ {
		s.awaitLine(p, "started", n)
		s.root("kill -KILL $(cat ssh.pid)")
	}
	s.awaitLine(p, "started", 4)
	s.root("touch go")
	s.finish(p, 0, "connection lost")
}
