//go:build amd64 && !purego

package hashchain

import (
	"golang.org/x/sys/cpu"
)

//go:generate go run -C _asm . avx512 -out ../avx512_amd64.s -stubs ../avx512_amd64.go -pkg hashchain
//go:generate go run -C _asm . avx512x2 -out ../avx512x2_amd64.s -stubs ../avx512x2_amd64.go -pkg hashchain
//go:generate go run -C _asm . single -out ../single_amd64.s -stubs ../single_amd64.go -pkg hashchain
//go:generate go run -C _asm . avx2 -out ../avx2_amd64.s -stubs ../avx2_amd64.go -pkg hashchain
//go:generate go run -C _asm . blocks -out ../blocks_amd64.s -stubs ../blocks_amd64.go -pkg hashchain

// blockKernels returns the kernels of [Sums] that this machine can run, fastest first.
func blockKernels() (all []blockKernel) {
	if hasAVX512() && cpu.X86.HasAVX512BW {
		all = append(all, blockKernel{run: blocksAVX512, lanes: 8, minBusy: 2})
	}
	if cpu.X86.HasAVX2 {
		all = append(all, blockKernel{run: blocksAVX2, lanes: 4, minBusy: 3})
	}
	return all
}

// Features returns the CPU features that kernels need and this machine has.
func Features() []string {
	var out []string
	for _, f := range []struct {
		name string
		has  bool
	}{{"bmi2", cpu.X86.HasBMI2}, {"avx2", cpu.X86.HasAVX2}, {"avx512f", cpu.X86.HasAVX512F}, {"avx512vl", cpu.X86.HasAVX512VL}} {
		if f.has {
			out = append(out, f.name)
		}
	}
	return out
}

// native lists the kernels of amd64. The costs are cycles per step on Intel's Redwood Cove, which is limited
// by its execution ports. The "-short" and the 16-lane kernels are for cores limited by latency, such as Zen 5,
// and are chosen there once [Calibrate] has measured them. Package cpu also checks that the OS saves the registers, and
// respects GODEBUG=cpu.avx512f=off,cpu.avx2=off, so that other kernels can be tested.
var native = []*kernel{
	{
		name: "single-avx512vl", lanes: 1, cost: 560,
		available: func() bool { return cpu.X86.HasBMI2 && cpu.X86.HasAVX512F && cpu.X86.HasAVX512VL },
		run:       func(s *state, at int, n uint64) { run1(s, at, n, stepsSingleVL) },
	},
	{
		name: "single-avx2", lanes: 1, cost: 588,
		available: func() bool { return cpu.X86.HasBMI2 && cpu.X86.HasAVX2 },
		run:       func(s *state, at int, n uint64) { run1(s, at, n, stepsSingle) },
	},
	{
		name: "avx512", lanes: 8, cost: 1030,
		available: hasAVX512,
		run:       func(s *state, at int, n uint64) { run8(s, at, n, stepsAVX512) },
	},
	{
		name: "avx512-short", lanes: 8, cost: 1110,
		available: hasAVX512,
		run:       func(s *state, at int, n uint64) { run8(s, at, n, stepsAVX512Short) },
	},
	{
		name: "avx512x2", lanes: 16, cost: 2200,
		available: hasAVX512,
		run:       func(s *state, _ int, n uint64) { stepsAVX512x2((*[8][16]uint64)(s), n) },
	},
	{
		name: "avx512vl", lanes: 4, cost: 722,
		available: hasAVX512,
		run:       func(s *state, at int, n uint64) { run4(s, at, n, stepsAVX512VL) },
	},
	{
		name: "avx512vl-short", lanes: 4, cost: 780,
		available: hasAVX512,
		run:       func(s *state, at int, n uint64) { run4(s, at, n, stepsAVX512VLShort) },
	},
	{
		name: "avx2", lanes: 4, cost: 1362,
		available: func() bool { return cpu.X86.HasAVX2 },
		run:       func(s *state, at int, n uint64) { run4(s, at, n, stepsAVX2) },
	},
}

func hasAVX512() bool { return cpu.X86.HasAVX512F && cpu.X86.HasAVX512VL }

// run1, run4 and run8 run a kernel of 1, 4 or 8 lanes. The kernel needs contiguous words, so its lanes
// are copied out of s and back: at most 512 bytes, once for all n steps.
func run1(s *state, at int, n uint64, steps func(*[8]uint64, uint64)) {
	var st [8]uint64
	for w := range s {
		st[w] = s[w][at]
	}
	steps(&st, n)
	for w := range s {
		s[w][at] = st[w]
	}
}

func run4(s *state, at int, n uint64, steps func(*[8][4]uint64, uint64)) {
	var st [8][4]uint64
	for w := range s {
		st[w] = [4]uint64(s[w][at:])
	}
	steps(&st, n)
	for w := range s {
		*(*[4]uint64)(s[w][at:]) = st[w]
	}
}

func run8(s *state, at int, n uint64, steps func(*[8][8]uint64, uint64)) {
	var st [8][8]uint64
	for w := range s {
		st[w] = [8]uint64(s[w][at:])
	}
	steps(&st, n)
	for w := range s {
		*(*[8]uint64)(s[w][at:]) = st[w]
	}
}
