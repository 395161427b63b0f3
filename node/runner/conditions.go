package runner

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/node/internal/exec"
)

// Conditions delay the start of programs while this machine is busy. They never stop a program.
type Conditions struct {
	MaxLoad float64 // start only while the number of runnable threads is below this; 0 is no limit
	MinFree int64   // start only while this many bytes are available
}

// A new program takes a while to affect the load and the free memory. Until then it counts as one runnable thread and as
// MinFree bytes.
const (
	loadDelay   = 100 * time.Millisecond
	memoryDelay = 2 * time.Second
)

// ParseLoad parses a value of --load: a number N, N% of the number of CPUs, or +N or -N, which is added to the number of
// CPUs. A load of 0 means that the machine must be idle.
func ParseLoad(text string, cpus int) (float64, error) {
	number, isPercent := strings.CutSuffix(strings.TrimSpace(text), "%")
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || strings.Trim(number, "+-.0123456789") != "" {
		return 0, errors.New("want a number of running processes, or a share of the CPUs such as 80%")
	}
	if isPercent {
		n *= float64(cpus) / 100
	}
	if number[0] == '+' || number[0] == '-' {
		n += float64(cpus)
	}
	return max(n, 0.01), nil
}

// usage holds the measurements of this machine that Conditions are checked against.
type usage struct {
	runnable         int
	available, total int64
}

func (c Conditions) measure() (u usage, err error) {
	if c.MaxLoad > 0 {
		if u.runnable, err = exec.RunnableThreads(); err != nil {
			return u, fmt.Errorf("--load: %w", err)
		}
	}
	if c.MinFree > 0 {
		if u.available, err = exec.AvailableMemory(); err != nil {
			return u, fmt.Errorf("--memfree: %w", err)
		}
		u.total = exec.MachineMemory()
	}
	return u, nil
}

// blockReason returns why no program may start, or "". ages lists how long each program has been running. The text contains
// no changing number, so that it is logged only once.
func (c Conditions) blockReason(u usage, ages []time.Duration) string {
	for _, age := range ages {
		if age < loadDelay {
			u.runnable++
		}
		if age < memoryDelay {
			u.available -= c.MinFree
		}
	}
	size := humanize.IBytes(uint64(c.MinFree))
	switch {
	case c.MinFree > u.total:
		return fmt.Sprintf("Waiting for %s of free memory (--memfree), which is more than this machine's %s.", size, humanize.IBytes(uint64(u.total)))
	case u.available < c.MinFree:
		return fmt.Sprintf("Waiting for %s of free memory (--memfree).", size)
	case c.MaxLoad > 0 && float64(u.runnable) >= c.MaxLoad:
		return fmt.Sprintf("Waiting for the load to fall below %.3g running processes (--load).", c.MaxLoad)
	}
	return ""
}
