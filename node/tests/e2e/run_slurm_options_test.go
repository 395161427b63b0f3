//go:build linux

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	hostlink "workmanager/node/runner/hosts/link"
	"workmanager/node/tests/e2e/harness"
)

// This file has the cases of TestSlurm_cluster about options, and about the time for a checkpoint.

// slurmAbbreviations checks that each abbreviation that srun accepts is treated like its option.
func slurmAbbreviations(s *slurmSession) {
	// srun lists all its long options, including hidden ones, when a name is ambiguous.
	list := s.root("srun --=x true 2>&1; true")
	options := regexp.MustCompile(`--[a-z][a-z-]*`).FindAllString(list, -1)
	if !slices.Contains(options, "--output") {
		s.t.Fatalf("srun does not list its options: %s", list)
	}
	isRefused := func(name string) bool { return (&hostlink.Slurm{Args: name + "=2"}).Validate() != nil }
	var refused []string
	for _, option := range slices.Compact(slices.Sorted(slices.Values(options))) {
		if isRefused(option) {
			refused = append(refused, option)
		}
		for n := len("--x"); n < len(option); n++ {
			isAmbiguous := slices.ContainsFunc(options, func(other string) bool { return other != option && strings.HasPrefix(other, option[:n]) })
			if !isAmbiguous && isRefused(option[:n]) != isRefused(option) {
				s.t.Errorf("%s and %s are treated differently", option[:n], option)
			}
		}
	}
	const want = "--error --help --input --label --multi-prog --nodes --ntasks --ntasks-per-node --output --pty --quiet --tasks-per-node --test-only --unbuffered --usage --version"
	if got := strings.Join(refused, " "); got != want {
		s.t.Errorf("the refused options are %s, want %s", got, want)
	}
}

// slurmSizes uses a partition whose default memory is too small for the job.
func slurmSizes(s *slurmSession) {
	const run = `echo 1 | workmanager run --slurm 1 --lines %s -- \
		sh -c 'echo $(scontrol show job $SLURM_JOB_ID | grep -o "MinMemoryCPU=[^ ]*") $CUDA_VISIBLE_DEVICES' {}`
	s.expect(fmt.Sprintf(run, "--slurm-args '-p grace' --memory 600M"), "MinMemoryCPU=573M")
	s.expect(fmt.Sprintf(run, "--slurm-args '-p grace' --memory 600M --cores 2"), "MinMemoryCPU=287M")
	s.expect(fmt.Sprintf(run, "--slurm-args '-p grace --gres=gpu:2' --gpus 1"), "MinMemoryCPU=100M 0", "uses only 1 of its 2 GPUs", "-c")
	s.expect("export CUDA_VISIBLE_DEVICES=3; "+fmt.Sprintf(run, "--slurm-args '-p grace' --gpus 1 --env CUDA_VISIBLE_DEVICES"), "MinMemoryCPU=100M 0", "Slurm assigns the devices")
}

// checkpointScript needs $1 seconds after SIGTERM, and loses its checkpoint at a second one.
const checkpointScript = `test -e go && { echo again >>log; exit; }
trap 'echo saving >>log; sleep $1 && echo saved >>log; exit 0' TERM
echo $SLURM_JOB_ID >log
` + awaitSignal

func slurmCheckpoint(s *slurmSession) {
	const preempt = "sbatch -Q -p rush -c 2 -o /dev/null --wrap true"
	s.root("echo " + shellWord(checkpointScript) + " >job; chmod 644 job")
	start := func(options, command, end string) *harness.Process {
		s.root("rm -f go log")
		p := s.start("echo 1 >list; exec workmanager run --slurm 2 --slurm-args '-p grace " + options + "' --retries 0 --lines list -- " + command)
		s.root("id=" + s.awaitLine(p, "log", 1) + "; touch go; " + end)
		return p
	}
	for _, c := range []struct{ options, command, end string }{
		{"-c 2", "sh job 7", preempt},
		{"-c 2", "sh -c 'sh job 12; true'", preempt}, // the program's parent dies at once
		{"--exclusive", "sh job 7", preempt},
		{"-c 1", "sh job 7", "scancel $id"}, // the node has room for a second attempt
	} {
		s.finish(start(c.options, c.command, c.end), 0)
		if got := strings.Join(s.lines("log")[1:], " "); got != "saving saved again" {
			s.t.Errorf("%+v: the log is %q", c, got)
		}
	}

	p := start("-c 2", "sh job 1000", preempt)
	s.awaitLine(p, "log", 2)
	s.root("kill -INT -$(cat $PWD.pid)")
	s.finish(p, 130)
	s.await("squeue -h -p grace", "")
}
