package link

import (
	"cmp"
	"context"
	"os"
	osexec "os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
)

// This file runs on the host (the far end of a link). A Slurm step is one srun command within an allocation.

// controllerTimeout bounds a query of Slurm's controller.
const controllerTimeout = 10 * time.Second

func isSlurmStep() bool { return os.Getenv("SLURM_STEP_ID") != "" }

// slurmStep predicts the end of the step in which the far end runs. Slurm then sends SIGTERM to all
// processes in any order. A program that catches the signal may exit, even with 0, before the far
// end has received its own, and that result must not count.
type slurmStep struct {
	terminated context.Context           //nolint:containedctx // done once this process has got SIGTERM
	deadline   atomic.Pointer[time.Time] // nil without a time limit
	continued  atomic.Pointer[time.Time] // the last SIGCONT, which precedes the SIGTERM of scancel
}

// stepEndDelay is how long a result is withheld when the step is about to end.
const stepEndDelay = 2 * time.Second

// watchStep watches the step until ctx is done. It returns nil outside a step.
func watchStep(ctx context.Context, timeLeft time.Duration) *slurmStep {
	if !isSlurmStep() {
		return nil
	}
	s := new(slurmStep)
	s.terminated, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM) // never unregistered, since Slurm repeats the signal
	if timeLeft > 0 {
		s.deadline.Store(new(time.Now().Add(timeLeft)))
		go s.updateDeadlineOnResume(ctx)
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGCONT)
	go func() {
		for {
			select {
			case <-signals:
				s.continued.Store(new(time.Now()))
			case <-ctx.Done():
				return
			}
		}
	}()
	return s
}

// updateDeadlineOnResume updates the deadline after each suspension, which does not count toward the time limit.
func (s *slurmStep) updateDeadlineOnResume(ctx context.Context) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGCONT)
	for {
		select {
		case <-signals:
		case <-ctx.Done():
			return
		}
		if ctxtime.Sleep(ctx, stepEndDelay) != nil { // the step has ended, so the SIGCONT came from scancel
			return
		}
		if _, timeLeft := parseJobLimits(showOwnJob(ctx), 0); timeLeft > 0 {
			s.deadline.Store(new(time.Now().Add(timeLeft)))
		}
	}
}

func (s *slurmStep) isEnding() bool {
	continued := s.continued.Load()
	if continued != nil && time.Since(*continued) < stepEndDelay {
		return true
	}
	deadline := s.deadline.Load()
	return deadline != nil && time.Until(*deadline) < stepEndDelay
}

// delayResult delays the result of a program, so that the end of the step can cancel ctx first. isEnding
// cannot predict every end, so each result waits for 2% of the program's duration, up to shutdownDelay.
func (s *slurmStep) delayResult(ctx context.Context, duration time.Duration, hasFailed bool) {
	delay := min(duration/50, shutdownDelay)
	if hasFailed {
		delay = max(delay, shutdownDelay/10)
	}
	if delay >= time.Millisecond {
		_ = ctxtime.Sleep(ctx, delay) // the caller checks ctx
	}
	if s.isEnding() {
		_ = ctxtime.Sleep(ctx, stepEndDelay) // likewise
	}
	if s.terminated.Err() != nil {
		<-ctx.Done()
	}
}

// describeHost returns the resources of this machine or, in a Slurm step, those of the step.
func describeHost(ctx context.Context, version string) hostInfo {
	info := hostInfo{Version: version, CPUs: hashworker.CPUs(), Memory: exec.MachineMemory()}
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
	memory := cmp.Or(number("SLURM_MEM_PER_NODE"), number("SLURM_MEM_PER_CPU")*int64(info.CPUs)) << 20
	if end := number("SLURM_JOB_END_TIME"); end > 0 { // since Slurm 23.02
		info.TimeLeft = max(time.Until(time.Unix(end, 0)), time.Second)
	}
	if memory == 0 || info.TimeLeft == 0 { // unlike sbatch, srun 22.05 sets no variable for --mem
		jobMemory, timeLeft := parseJobLimits(showOwnJob(ctx), info.CPUs)
		memory, info.TimeLeft = cmp.Or(memory, jobMemory), cmp.Or(info.TimeLeft, timeLeft)
	}
	info.Memory = cmp.Or(memory, info.Memory)
	return info
}

// showOwnJob returns the output of "scontrol show job" for this process's allocation, or "".
func showOwnJob(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, controllerTimeout)
	defer cancel()
	// After an error, the limits stay unknown.
	out, _ := osexec.CommandContext(ctx, "scontrol", "show", "job", os.Getenv("SLURM_JOB_ID")).Output()
	return string(out)
}

// parseJobFields returns the first value of each field in the output of "scontrol show job".
func parseJobFields(text string) map[string]string {
	fields := map[string]string{}
	for field := range strings.FieldsSeq(text) {
		if name, value, _ := strings.Cut(field, "="); fields[name] == "" {
			fields[name] = value
		}
	}
	return fields
}

// parseJobLimits returns the memory and the remaining time from the output of "scontrol show job".
// Each is 0 if it is unknown or unlimited.
func parseJobLimits(text string, cpus int) (memory int64, timeLeft time.Duration) {
	fields := parseJobFields(text)
	if limit := parseSlurmTime(fields["TimeLimit"]); limit > 0 {
		timeLeft = max(limit-parseSlurmTime(fields["RunTime"]), time.Second)
	}
	return cmp.Or(parseSlurmSize(fields["MinMemoryNode"]), parseSlurmSize(fields["MinMemoryCPU"])*int64(cpus)), timeLeft
}

// parseSlurmSize parses a size such as 300M or 1.50G. It returns 0 for other text.
func parseSlurmSize(text string) int64 {
	for i, unit := range []string{"K", "M", "G", "T"} {
		if number, ok := strings.CutSuffix(text, unit); ok {
			n, _ := strconv.ParseFloat(number, 64) // 0 if invalid
			return int64(n * float64(int64(1)<<(10*(i+1))))
		}
	}
	return 0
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
