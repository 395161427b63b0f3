package link

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSlurmValidate(t *testing.T) {
	for args, want := range map[string]string{
		"": "",
		"-c 32 -t 2:00:00 --exclusive --gres=gpu:1":   "",
		"-N1 -n 1 --nodes=1 --ntasks-per-node 1":      "",
		"--ntasks-per-core=2 --nice=-5 -pnormal":      "",
		"--comment 'try -n 4' -J '-o x' --overcommit": "",

		"--ntasks-per-n=1 --tasks 1 --nodel=n1 --quit --exclu=n2 --over": "",

		"--outp=x":         `"--outp=x"`,
		"--tasks=2":        `"--tasks=2"`,
		"--ntasks-per-n 2": `"--ntasks-per-n 2"`,
		"--vers":           "starts nothing",
		"-c 2 -n4":         `"-n4"`,
		"-N 1-2":           `"-N 1-2"`,
		"'--ntasks' 8":     `"--ntasks 8"`,
		"--array=1-9":      `"--array=1-9"`,
		"-olog":            `"-olog"`,
		"--output=1":       `"--output=1"`,
		"--exclusive -l":   `"-l"`,
		"--pty":            `"--pty"`,
		"gpu":              "not an option",
		"-c 2 : -c 4":      "not an option",
		"-J 'unfinished":   "unterminated quote",
	} {
		err := (&Slurm{Args: args}).Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("Validate(%q) = %v, want %q", args, err, want)
		}
	}
}

func TestParseNodeCPUs(t *testing.T) {
	for text, want := range map[string][]int{"4": {4}, "72(x2),36": {72, 72, 36}, "1,2(x3)": {1, 2, 2, 2}, "x": {1}} {
		if got := parseNodeCPUs(text); !slices.Equal(got, want) {
			t.Errorf("parseNodeCPUs(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestParseJobLimits(t *testing.T) {
	for _, c := range []struct {
		text     string
		memory   int64
		timeLeft time.Duration
	}{
		{"RunTime=00:00:10 TimeLimit=00:01:00 TimeMin=N/A\n MinCPUsNode=2 MinMemoryNode=300M", 300 << 20, 50 * time.Second},
		{"RunTime=01:00:00 TimeLimit=2-00:00:00 MinMemoryCPU=1.50G Comment=a TimeLimit=00:01:00", 6 << 30, 47 * time.Hour},
		{"RunTime=00:01:20 TimeLimit=00:01:00", 0, time.Second},
		{"RunTime=00:00:10 TimeLimit=UNLIMITED MinMemoryNode=0", 0, 0},
		{"", 0, 0},
	} {
		if memory, timeLeft := parseJobLimits(c.text, 4); memory != c.memory || timeLeft != c.timeLeft {
			t.Errorf("parseJobLimits(%q) = %d, %v; want %d, %v", c.text, memory, timeLeft, c.memory, c.timeLeft)
		}
	}
}

func TestSlurm_requestsCoresAndGPUsUnlessTheOptionsDo(t *testing.T) {
	const cpus, gpus = "--cpus-per-task=4", "--gres=gpu:2"
	for want, list := range map[string][]string{
		cpus + " " + gpus:            {"", "-C c4 -J '-c 2'", "--exclusive=user", "--exclude n1 --mem 1G --ntasks 1", "--cpu-bind=none --gpu-bind=none --gres-flags=enforce-binding"},
		cpus + " " + gpus + ",ssd:1": {"--gres ssd:1"},
		gpus:                         {"-c8", "-c 8", "-vc8", "--cpus-per-task 8", "--cpus-per-t=8", "--cpus-per-gpu=2", "--mincpus=8", "--exclusive", "--exclus -p a", "--tres-per-task=cpu=8"},
		cpus:                         {"-G1", "--gpus 1", "--gres=ssd:1,gpu:a100:1", "--gpus-per-node=1", "--gpus-per-task=1", "--ntasks-per-gpu=1", "--tres-per-task=gres/gpu:1"},
	} {
		for _, args := range list {
			s := &Slurm{Args: args, Cores: 4, GPUs: 2}
			options, err := s.parseOptions()
			if got := strings.Join(s.impliedOptions(options), " "); err != nil || got != want {
				t.Errorf("%q implies %q (%v), want %q", args, got, err, want)
			}
		}
	}
}

func TestSlurm_requestsMemoryUnlessTheOptionsSizeTheAllocation(t *testing.T) {
	for _, tc := range []struct {
		args  string
		cores int
		want  string
	}{
		{"", 0, "--mem-per-cpu=573M"},
		{"--mem-bind=local --exclusive=user", 4, "--cpus-per-task=4 --mem-per-cpu=144M"},
		{"--mem 1G", 0, ""},
		{"--mem-per-c=1G", 0, ""},
		{"--mem-per-gpu=1G", 0, ""},
		{"-c 2", 4, ""},
		{"--exclusive", 0, ""},
	} {
		s := &Slurm{Args: tc.args, Cores: tc.cores, Memory: 600e6}
		options, err := s.parseOptions()
		if got := strings.Join(s.impliedOptions(options), " "); err != nil || got != tc.want {
			t.Errorf("%+v: got %q, %v", tc, got, err)
		}
	}
}

func TestParseGPUs(t *testing.T) {
	for gres, want := range map[string]int{"": 0, "gpu:2(IDX:0,3)": 2, "gpu:a100:2(IDX:0-1),gpu:2080:1(IDX:2),ssd:9": 3, "gpumem:8": 0} {
		if got := parseGPUs(gres); got != want {
			t.Errorf("parseGPUs(%q) = %d, want %d", gres, got, want)
		}
	}
}
