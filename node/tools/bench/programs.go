package bench

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/hash/hashworker"
)

// MaxScale is the largest ProgramsConfig.Scale. Above it, the --with file of measureAttachedFile is too large for a node.
const MaxScale = 20

// ProgramsConfig holds the settings of Measure.
type ProgramsConfig struct {
	Dir    string            // parent of the temporary directory
	Binary string            // the build to measure; empty means the running binary
	Scale  float64           // factor for the sizes
	Only   []string          // parts to measure; empty means all
	OnPart func(name string) // called before each part
}

// Part is a benchmark that can be run on its own.
type Part struct {
	Name, Summary string
	run           func(*programBench, context.Context) error
}

// ProgramParts lists the benchmarks of program jobs. The parts use only flags and routes that every release
// with program jobs has, so that builds can be compared.
var ProgramParts = []Part{
	{"idle", "from submit to start, with 50 and 2,000 idle simulated slots", (*programBench).measureIdleSlots},
	{"backlog", "a node's CPU time for 10,000 waiting jobs, one request at a time per slot", (*programBench).measureBacklog},
	{"slots", "one run of 1-second jobs on 1,000 and 2,000 simulated slots", (*programBench).measureManySlots},
	{"worker", "3,000 jobs of true through a node and a worker", (*programBench).measureWorker},
	{"resume", "a resume after 50,000 finished jobs, which have to run first", (*programBench).measureResume},
	{"wide", "sleep 1 in 1,000 local slots", (*programBench).measureManyLocalSlots},
	{"files", "300 files of 1 MiB through cat, with --out", (*programBench).measureFiles},
	{"with", "bytes that a worker writes per job for a --with file of 200 MB", (*programBench).measureAttachedFile},
	{"stdin", "bytes sent and written for 20 inputs of 8 MiB on their way to a worker", (*programBench).measureStdin},
	{"tiny", "3,000 local jobs of true", (*programBench).measureTinyJobs},
	{"pair", "10,000 jobs through a pair of nodes and simulated slots", (*programBench).measurePair},
}

// programBench is the state of one part.
type programBench struct {
	ProgramsConfig // Dir is the part's own directory
	cores          string
	env            []string
	figures        []Figure
	credentials

	fail    context.CancelCauseFunc // ends the part with an error
	running sync.WaitGroup          // goroutines and processes that end with the part's context
}

// Measure runs the parts that cfg selects, and returns the figures. No process or file is left behind.
func Measure(ctx context.Context, parts []Part, cfg ProgramsConfig) (figures []Figure, err error) {
	if cfg.Binary == "" {
		cfg.Binary, err = os.Executable()
	} else if cfg.Binary, err = filepath.Abs(cfg.Binary); err == nil {
		_, err = exec.LookPath(cfg.Binary)
	}
	if err != nil {
		return nil, fmt.Errorf("find the binary to measure: %w", err)
	}
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return nil, err
	}

	for _, part := range parts {
		if len(cfg.Only) > 0 && !slices.Contains(cfg.Only, part.Name) {
			continue
		}

		cfg.OnPart(part.Name)
		b := &programBench{ProgramsConfig: cfg, cores: strconv.Itoa(hashworker.CPUs())}
		if err := b.runPart(ctx, part); ctx.Err() != nil {
			return nil, ctx.Err()
		} else if err != nil {
			return nil, fmt.Errorf("measure %s: %w", part.Name, err)
		}

		for _, f := range b.figures {
			f.Name = part.Name + ": " + f.Name
			if f.IsMissing = math.IsNaN(f.Value); f.IsMissing {
				f.Value = 0
			}
			if math.IsNaN(f.Ratio) || math.IsInf(f.Ratio, 0) {
				f.Baseline, f.Ratio = "", 0
			}
			figures = append(figures, f)
		}
	}

	return figures, nil
}

func (b *programBench) runPart(ctx context.Context, part Part) (err error) {
	if b.Dir, err = os.MkdirTemp(b.Dir, "workmanager-bench-"); err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	defer os.RemoveAll(b.Dir)
	for _, name := range []string{"HOME", "TMPDIR", "XDG_STATE_HOME", "XDG_CACHE_HOME", "PARALLEL_HOME"} {
		b.env = append(b.env, name+"="+b.Dir)
	}
	ctx, b.fail = context.WithCancelCause(ctx)
	b.fail(part.run(b, ctx)) // an earlier call of fail takes precedence, since it caused this error
	b.running.Wait()
	if err := context.Cause(ctx); err != context.Canceled {
		return err
	}
	return nil
}

func (b *programBench) add(f Figure) { b.figures = append(b.figures, f) }

// scaled returns n times the scale, and at least 1.
func (b *programBench) scaled(n int) int { return max(int(float64(n)*b.Scale), 1) }

// command returns a command that runs in the part's directory.
func (b *programBench) command(ctx context.Context, stdin, name string, args ...string) *exec.Cmd {
	cmd := command(ctx, name, args...)
	cmd.Dir, cmd.Env, cmd.Stdin = b.Dir, append(cmd.Env, b.env...), strings.NewReader(stdin)
	return cmd
}

// measure runs a command to its end.
func measure(cmd *exec.Cmd) (usage, error) {
	c, err := start(cmd)
	if err != nil {
		return usage{}, err
	}
	memory := c.watchMemory()
	c.usage.memory = memory
	return c.usage, c.err
}

// compareWithXargs calls f between two baseline runs of xargs, because the machine's speed may drift. It also returns the
// mean usage of xargs.
func (b *programBench) compareWithXargs(ctx context.Context, stdin, slots, program string, f func() (usage, error)) (got, base usage, err error) {
	xargs := func() error {
		u, err := measure(b.command(ctx, stdin, "xargs", "-P", slots, "-n", "1", program))
		base.wall, base.cpu = base.wall+u.wall/2, base.cpu+u.cpu/2
		return err
	}
	if err := xargs(); err != nil {
		return got, base, err
	}
	if got, err = f(); err != nil {
		return got, base, err
	}
	err = xargs()
	return got, base, err
}

// hasGNUParallel reports whether the command parallel is GNU parallel. It also runs it once, to fill its caches.
func (b *programBench) hasGNUParallel(ctx context.Context) bool {
	version, _ := b.command(ctx, "", "parallel", "--version").Output() // empty if it is not installed
	return bytes.Contains(version, []byte("Ole Tange")) && b.command(ctx, "1\n", "parallel", "--plain", "true").Run() == nil
}

// addCPU adds a figure for a command's CPU time per job, and returns that time in milliseconds. The parameter xargs is
// the same time for the baseline, xargs(1), or 0 for no comparison.
func (b *programBench) addCPU(name string, u usage, jobs int, xargs float64, note string) (perJob float64) {
	f := Figure{Name: name, Value: milliseconds(u.cpu) / float64(jobs), Unit: "ms CPU/job", Note: fmt.Sprintf("%d jobs in %.2f s%s", jobs, u.wall.Seconds(), note)}
	if xargs > 0 {
		f.Baseline, f.Ratio = "xargs", f.Value/xargs
	}
	b.add(f)
	return f.Value
}

func (b *programBench) addMemory(u usage, jobs int) {
	b.add(Figure{Name: "peak memory", Value: u.memory / 1e6, Unit: "MB", Note: fmt.Sprintf("run and its supervisors, %d jobs", jobs)})
}

// writeInputs writes n files of random bytes, and returns their names. The files are synced, so that
// writing them does not slow the measurement down.
func (b *programBench) writeInputs(n, size int) (names []string, err error) {
	for i := range n {
		names = append(names, "in"+strconv.Itoa(i))
		f, err := os.Create(filepath.Join(b.Dir, names[i]))
		if err != nil {
			return nil, err
		}
		_, err = io.CopyN(f, rand.Reader, int64(size))
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// seq returns the lines 1 to n.
func seq(n int) string {
	var text []byte
	for i := range n {
		text = append(strconv.AppendInt(text, int64(i+1), 10), '\n')
	}
	return string(text)
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

// lineCounter counts the lines written to it.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(p []byte) (int, error) {
	c.Add(int64(bytes.Count(p, []byte("\n"))))
	return len(p), nil
}
