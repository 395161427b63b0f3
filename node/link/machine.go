package link

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/worker"
	"workmanager/node/agent"
)

// squeueTimeout bounds a query of Slurm's controller.
const squeueTimeout = 10 * time.Second

func isSlurmStep() bool { return os.Getenv("SLURM_STEP_ID") != "" }

// describeHost returns the resources of this machine or, in a Slurm step, those of the step.
func describeHost(ctx context.Context, version string) hostInfo {
	info := hostInfo{Version: version, CPUs: worker.CPUs(), Memory: agent.MachineMemory()}
	info.Hostname, _ = os.Hostname() // the name is only shown
	if os.Getenv("SLURM_JOB_ID") != "" {
		info.AllocatedCPUs = os.Getenv("SLURM_JOB_CPUS_PER_NODE")
	}
	if !isSlurmStep() {
		return info
	}
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(os.Getenv(name), 10, 64) // 0 if unset
		return n
	}
	info.Hostname = cmp.Or(os.Getenv("SLURMD_NODENAME"), info.Hostname)
	info.CPUs = cmp.Or(int(number("SLURM_CPUS_PER_TASK")), int(number("SLURM_CPUS_ON_NODE")), info.CPUs)
	info.Memory = cmp.Or(number("SLURM_MEM_PER_NODE")<<20, number("SLURM_MEM_PER_CPU")*int64(info.CPUs)<<20, info.Memory)
	if end := number("SLURM_JOB_END_TIME"); end > 0 { // since Slurm 23.02
		info.TimeLeft = max(time.Until(time.Unix(end, 0)), time.Second)
		return info
	}
	ctx, cancel := context.WithTimeout(ctx, squeueTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "squeue", "--noheader", "--jobs="+os.Getenv("SLURM_JOB_ID"), "--format=%L").Output() // the limit stays unknown
	info.TimeLeft = parseSlurmTime(string(out))
	return info
}

// parseSlurmTime parses [DAYS-][HOURS:]MINUTES:SECONDS. It returns 0 for other text, such as UNLIMITED.
func parseSlurmTime(text string) (d time.Duration) {
	fields := strings.FieldsFunc(strings.TrimSpace(text), func(c rune) bool { return c == '-' || c == ':' })
	units := []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second}
	if len(fields) < 2 || len(fields) > len(units) {
		return 0
	}
	for i, field := range fields {
		n, err := strconv.ParseUint(field, 10, 16)
		if err != nil {
			return 0
		}
		d += time.Duration(n) * units[len(units)-len(fields)+i]
	}
	return max(d, time.Second)
}
