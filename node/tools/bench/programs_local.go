package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file has the benchmark parts that measure "workmanager run" without a shared node.

func (b *programBench) measureTinyJobs(ctx context.Context) error {
	n := b.scaled(3000)
	got, base, err := b.compareWithXargs(ctx, seq(n), b.cores, "true", func() (usage, error) {
		return measure(b.command(ctx, seq(n), b.Binary, "run", "--lines", "--", "true", "{}"))
	})
	if err != nil {
		return err
	}

	xargs := b.addCPU("xargs", base, n, 0, "")
	b.addCPU("run", got, n, xargs, "")
	b.addMemory(got, n)

	if b.hasGNUParallel(ctx) {
		n = min(n, 500) // enough for the cost per job
		got, err = measure(b.command(ctx, seq(n), "parallel", "--plain", "-j", b.cores, "true"))
		b.addCPU("GNU parallel", got, n, xargs, "")
	}
	return err
}

func (b *programBench) measureManyLocalSlots(ctx context.Context) error {
	slots, n := strconv.Itoa(b.scaled(1000)), 3*b.scaled(1000)
	lines := strings.Repeat("1\n", n)
	got, base, err := b.compareWithXargs(ctx, lines, slots, "sleep", func() (usage, error) {
		return measure(b.command(ctx, lines, b.Binary, "run", "-j", slots, "--lines", "--", "sleep", "{}"))
	})
	if err != nil {
		return err
	}
	note := ", " + slots + " at once"
	b.addCPU("run", got, n, b.addCPU("xargs", base, n, 0, note), note)
	b.addMemory(got, n)
	return nil
}

func (b *programBench) measureFiles(ctx context.Context) error {
	const size = 1 << 20
	n := b.scaled(300)
	names, err := b.writeInputs(n, size)
	if err != nil {
		return err
	}

	// Like run, the other tools must leave durable outputs. A sync without arguments would leave the
	// work to kernel threads, whose CPU time is not counted.
	withSync := func(script string) (usage, error) {
		return b.bestOfThree(names, func(suffix string) *exec.Cmd {
			return b.command(ctx, strings.Join(names, "\n")+"\n", "sh", "-c", fmt.Sprintf(script+" && echo *%[2]s | xargs sync", b.cores, suffix))
		})
	}

	base, err := withSync(`xargs -P %s -n 1 sh -c 'exec cat <$0 >$0%s'`)
	if err != nil {
		return err
	}
	got, err := b.bestOfThree(names, func(suffix string) *exec.Cmd {
		return b.command(ctx, "", b.Binary, slices.Concat([]string{"run", "--out", "{}" + suffix}, names, []string{"--", "cat"})...)
	})
	if err != nil {
		return err
	}

	xargs := b.addCPU("xargs and sync", base, n, 0, "")
	b.addCPU("run", got, n, xargs, "")
	b.add(Figure{Name: "written by run", Value: got.written / float64(n) / size, Unit: "bytes/byte", Note: "per byte of output", Baseline: "xargs", Ratio: got.written / base.written})

	if b.hasGNUParallel(ctx) {
		got, err = withSync(`parallel --plain -j %s 'cat <{} >{}%s'`)
		b.addCPU("GNU parallel and sync", got, n, xargs, "")
	}
	return err
}

// bestOfThree returns the lowest usage of a command that writes NAME+suffix for each name. The outputs are removed
// after each run, so that the next run can reuse their pages in the page cache: a virtual machine may need several
// times as long to fill memory that it has not used lately.
func (b *programBench) bestOfThree(names []string, command func(suffix string) *exec.Cmd) (best usage, err error) {
	for i := range 3 {
		suffix := ".out" + strconv.Itoa(i)
		u, err := measure(command(suffix))
		if err != nil {
			return u, err
		}
		if i == 0 || u.cpu < best.cpu {
			best = u
		}

		for _, name := range names {
			if err := os.Remove(filepath.Join(b.Dir, name+suffix)); err != nil {
				return u, err
			}
		}
	}
	return best, nil
}

// measureResume measures how long a resumed run takes to start its remaining job. It first runs every job instead of
// generating a journal, because the stored format depends on the measured build. The last job
// always fails, so the run stays unfinished and can be resumed several times.
func (b *programBench) measureResume(ctx context.Context) error {
	n := b.scaled(50_000)
	lines := seq(n + 1)
	script := fmt.Sprintf(`test $0 -le %d && echo $0 || { echo >started; false; }`, n)

	var startups []time.Duration
	var first, last usage
	for i := range 4 {
		var printed lineCounter
		cmd := b.command(ctx, lines, b.Binary, "run", "--retries", "0", "--lines", "--", "sh", "-c", script, "{}")
		cmd.Stdout = &printed
		startup, u, err := b.timeUntilLastJob(cmd, 3)
		if err != nil {
			return err
		}
		if got := printed.Load(); got < int64(n) {
			return fmt.Errorf("run printed %d of %d outputs", got, n)
		}

		if last = u; i == 0 {
			first = u
		} else {
			startups = append(startups, startup)
		}
	}

	slices.Sort(startups)
	b.add(Figure{Name: "run", Value: startups[1].Seconds(), Unit: "s",
		Note: fmt.Sprintf("until a program starts, %d jobs done; all printed in %.2f s, %.2f s CPU", n, last.wall.Seconds(), last.cpu.Seconds())})
	b.addMemory(last, n)
	b.add(Figure{Name: "peak memory, first run", Value: first.memory / 1e6, Unit: "MB", Note: fmt.Sprintf("%d jobs in %.2f s", n, first.wall.Seconds())})

	if !b.hasGNUParallel(ctx) {
		return nil
	}

	// GNU parallel's only state is the job log, whose format is documented.
	log := []byte("Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n")
	for i := range n {
		log = fmt.Appendf(log, "%d\t:\t1700000000.000\t0.001\t0\t6\t0\t0\tsh -c '%s' %[1]d\n", i+1, script)
	}
	if err := os.WriteFile(filepath.Join(b.Dir, "joblog"), log, 0o600); err != nil {
		return err
	}

	startup, _, err := b.timeUntilLastJob(b.command(ctx, lines, "parallel", "--plain", "--resume", "--joblog", "joblog", "-q", "sh", "-c", script), 1)
	b.add(Figure{Name: "GNU parallel", Value: startup.Seconds(), Unit: "s", Note: "the same, with --resume and a generated job log"})
	return err
}

// timeUntilLastJob runs cmd, which must exit with code, and returns how long the last job of the resume benchmark took to
// start.
func (b *programBench) timeUntilLastJob(cmd *exec.Cmd, code int) (time.Duration, usage, error) {
	begin := time.Now()
	u, err := measure(cmd)
	if cmd.ProcessState.ExitCode() != code {
		return 0, u, errors.Join(fmt.Errorf("%s did not exit with code %d", cmd.Args[0], code), err)
	}
	marker := filepath.Join(b.Dir, "started")
	info, statErr := os.Stat(marker)
	if statErr != nil {
		return 0, u, errors.Join(errors.New("the last job did not start"), err)
	}
	return info.ModTime().Sub(begin), u, os.Remove(marker)
}
