package bench

import (
	"context"
	"os"
	"strings"

	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node"
)

// Machine describes the hardware and the build that produced a measurement.
type Machine struct {
	OS   string `json:"os"`
	Arch string `json:"arch"`
	CPU  string `json:"cpu,omitempty"` // model name; a hypervisor may mask it
	// Features lists the CPU features that the kernels (implementations of iterated SHA-512) use.
	Features []string `json:"features,omitempty"`
	CPUs     int      `json:"cpus"`
	Go       string   `json:"go"`
	GOAMD64  string   `json:"goamd64,omitempty"`
	// Revision is the commit of this build, if known.
	Revision string `json:"revision,omitempty"`
}

// ThisMachine describes the current machine.
func ThisMachine() Machine {
	b := node.ReadBuild()
	return Machine{OS: b.OS, Arch: b.Arch, CPU: cpuModel(), Features: hashchain.Features(), CPUs: hashworker.CPUs(), Go: b.Go,
		GOAMD64: b.GOAMD64, Revision: b.Commit()}
}

// cpuModel returns the processor's model name, or "" if it is unknown.
func cpuModel() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(b)) {
		if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// HashResult is the speed of a kernel, or of an executor, which feeds jobs to a kernel. A kernel advances up to Lanes
// chains (sequences of hashes) at once, by one hash each per step. Ratios are speedups; the baseline is crypto/sha512.
type HashResult struct {
	Name        string  `json:"name"`
	Kernel      string  `json:"kernel"`
	Lanes       int     `json:"lanes"`
	Iterations  uint64  `json:"iterations,omitempty"` // iterations per job, for an executor
	Nanoseconds float64 `json:"ns_per_hash"`          // median
	Step        float64 `json:"ns_per_step"`
	Least       float64 `json:"least_ns_per_hash"`
	P10         float64 `json:"p10_ns_per_hash"`
	P90         float64 `json:"p90_ns_per_hash"`
	Rate        float64 `json:"hashes_per_second"`
	Ratio       float64 `json:"ratio"`                     // speedup over the baseline
	OfKernel    float64 `json:"ratio_to_kernel,omitempty"` // an executor's speed relative to its bare kernel
	Cycles      float64 `json:"cycles_per_hash"`
	Chains      int     `json:"chains"` // number of chains active at once
	Cores       int     `json:"cores"`
	OfOne       float64 `json:"ratio_to_one_core,omitempty"` // speed of several cores relative to one
	Repetitions int     `json:"repetitions"`
}

// Hash measures the named hash kernels, or all available kernels if none is named.
func Hash(ctx context.Context, repetitions int, kernels ...string) (results []HashResult, _ error) {
	hashchain.Calibrate() // the executors use the kernels that a worker would
	all, err := hashchain.Measure(ctx, repetitions, kernels...)
	for _, m := range all {
		results = append(results, HashResult{Name: m.Name, Kernel: m.Kernel, Lanes: m.Lanes, Iterations: m.Iterations, Nanoseconds: m.Median, Step: m.Median * float64(m.Chains),
			Least: m.Least, P10: m.P10, P90: m.P90, Rate: 1e9 / m.Median, Ratio: m.Ratio, OfKernel: m.OfKernel, Repetitions: m.Repetitions,
			Cycles: m.Cycles, Chains: m.Chains, Cores: m.Cores, OfOne: m.OfOne})
	}
	return results, err
}
