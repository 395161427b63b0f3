package jobs

import (
	"fmt"
	"strings"
)

// Limits of a Usage.
const (
	MaxHostBytes = 100
	MaxSlot      = 1_000_000
)

// Usage is where an attempt ran and what the program used, as reported by the worker. A zero field is
// unknown.
type Usage struct {
	CPUSeconds  float64 `json:"cpu_seconds,omitempty"`   // user and system time, with child processes
	MaxRSSBytes int64   `json:"max_rss_bytes,omitempty"` // peak resident memory of the largest process
	Host        string  `json:"host,omitempty"`
	Slot        int     `json:"slot,omitempty"` // index among the worker's slots on Host, starting at 1
}

// CleanHost returns name as a valid Usage.Host: at most MaxHostBytes of UTF-8, without control characters.
func CleanHost(name string) string {
	return Truncate(strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return ' '
		}
		return r
	}, name), MaxHostBytes)
}

// WithUsage records the usage of the attempt that Complete or Fail has just ended.
func (t Task) WithUsage(u Usage) Task {
	t.Tries[len(t.Tries)-1].Usage = u // safe to modify: Task.end has copied the slice
	return t
}

// LastTry returns the latest finished attempt, or the zero Try. t may be nil.
func (t *Task) LastTry() Try {
	if t == nil || len(t.Tries) == 0 {
		return Try{}
	}
	return t.Tries[len(t.Tries)-1]
}

// Sort orders program jobs by their latest finished attempt: hosts by name, and figures largest first.
// Jobs without the value come last.
type Sort string

// The sort orders.
const (
	SortTime   Sort = "time"
	SortCPU    Sort = "cpu"
	SortMemory Sort = "memory"
	SortHost   Sort = "host"
)

// ParseSort returns the order with the given name or synonym, in any letter case.
func ParseSort(name string) (Sort, error) {
	switch strings.ReplaceAll(strings.ToLower(strings.TrimSpace(name)), "-", "_") {
	case "time", "duration", "wall", "wall_time", "seconds":
		return SortTime, nil
	case "cpu", "cpu_time", "cpu_seconds":
		return SortCPU, nil
	case "memory", "mem", "rss", "max_rss", "max_rss_bytes":
		return SortMemory, nil
	case "host":
		return SortHost, nil
	}
	return "", fmt.Errorf("cannot sort by %q; give time, cpu, memory or host", Clip(name))
}
