package jobs

import (
	"math/bits"
	"slices"
	"strings"
	"time"
)

// Needs is what a job takes of the machine that does it. It is no part of the work: the
// same job may be submitted again with other needs.
type Needs struct {
	Cores   int           `json:"cores,omitempty"`   // 0 is 1
	Memory  int64         `json:"memory,omitempty"`  // bytes; 0 if nobody knows
	Timeout time.Duration `json:"timeout,omitempty"` // of each try; 0 is none
	Arch    string        `json:"arch,omitempty"`    // of the machine, as Go names it; "" any
}

const (
	// MaxCores bounds the cores, MaxMemory the bytes and MaxTimeout the time of a job.
	MaxCores   = 4096
	MaxMemory  = 1 << 50
	MaxTimeout = 30 * 24 * time.Hour
)

// NoArch is the architecture of a job that no worker fits, whatever it has. Such a job is
// leased only by its ID or when it is submitted: only its submitter has what it takes.
const NoArch = "none"

// archs are the architectures that a job may need. The place of each is part of Class, so
// new ones come last.
var archs = []string{"", "amd64", "arm64", "386", "arm", "riscv64", "ppc64le", "s390x", "loong64", "ppc64", "mips64le", "mips64", "mipsle", "mips", NoArch}

// CheckArch returns an *Error unless arch is "", NoArch or the name of an architecture.
func CheckArch(where, arch string) error {
	if slices.Contains(archs, arch) {
		return nil
	}
	hint := ""
	switch strings.ToLower(arch) {
	case "x86_64", "x86-64", "x64":
		hint = "; write amd64"
	case "aarch64", "armv8":
		hint = "; write arm64"
	}
	return Invalid(where, "arch", "value_error.const", "%q is none of %s%s", Clip(arch), strings.Join(archs[1:], ", "), hint)
}

// Check returns an *Error for a need that no job can have.
func (n Needs) Check(where string) error {
	switch {
	case n.Cores < 0 || n.Cores > MaxCores:
		return Invalid(where, "cores", "value_error.number", "%d is not from 1 to %d", n.Cores, MaxCores)
	case n.Memory < 0 || n.Memory > MaxMemory:
		return Invalid(where, "memory", "value_error.number", "%d is not from 0 to %d bytes", n.Memory, int64(MaxMemory))
	case n.Timeout < 0 || n.Timeout > MaxTimeout:
		return Invalid(where, "timeout", "value_error.duration", "%v is not from 0 to %v", n.Timeout, MaxTimeout)
	}
	return CheckArch(where, n.Arch)
}

// Class sums up needs, for an index: there are few, however many jobs there are. Memory is
// in it within an eighth.
type Class int64

const (
	memoryBits = 9
	coreBits   = 12
)

// Class returns the class of valid needs. That of none is 0.
func (n Needs) Class() Class {
	arch := max(slices.Index(archs, n.Arch), 0)
	return Class(arch<<(coreBits+memoryBits) | (max(n.Cores, 1)-1)<<memoryBits | memoryClass(n.Memory))
}

// memoryClass grows with n, by one at each eighth of a power of two above 1 MiB.
func memoryClass(n int64) int {
	const small = 20
	e := bits.Len64(uint64(n)) - 1
	if e < small {
		return 0
	}
	return (e-small+1)*8 + int(n>>(e-3)&7)
}

// Fits reports whether a machine that has this may do jobs of the class, but for the exact
// memory. What is 0 or "" has no limit.
func (n Needs) Fits(c Class) bool {
	arch, cores, memory := int(c>>(coreBits+memoryBits)), int(c>>memoryBits)&(1<<coreBits-1)+1, int(c)&(1<<memoryBits-1)
	if arch < len(archs) && archs[arch] == NoArch {
		return false
	}
	return (arch == 0 || n.Arch == "" || arch < len(archs) && archs[arch] == n.Arch) &&
		(n.Cores == 0 || cores <= n.Cores) &&
		(n.Memory == 0 || memory <= memoryClass(n.Memory))
}
