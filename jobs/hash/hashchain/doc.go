// Package hashchain computes the iterated hash v1 = SHA-512(data),
// v(k+1) = SHA-512(v(k)).
//
// [Value] is the reference implementation. An [Executor] advances many independent chains at once, in the
// lanes of the machine's fastest kernel. It can start and stop at any position in a chain, and computes the
// same values as Value. A kernel is a routine that hashes one or more chains, a lane is one chain's position in
// its vectors, and a step is one hash of each chain.
//
// The package logs nothing, does not import package jobs, and starts goroutines only in
// [ComputeAll] and to measure all cores.
//
// On amd64 the kernels are written by the generator in _asm: 16 or 8 chains in AVX-512, 4 in AVX-512VL
// or AVX2, and a single chain on integer registers with the message schedule in vectors. All exploit the
// fixed 64-byte message: the padding is constant, the state starts at the IV, and no bytes are swapped
// between hashes. Elsewhere, and with -tags purego, crypto/sha512 is used, which has hardware support
// on arm64.
//
// A core is limited by its execution ports or by the latency of a round, so some kernels have two variants: fewest
// instructions, and shortest critical path. [Calibrate] measures which is faster on a machine.
//
// [Sums] is plain SHA-512 of many long messages, eight at a time in AVX-512 or four in AVX2.
//
//	hashchain.go   the reference
//	executor.go    Executor; compute.go uses one on each core
//	kernel*.go     the kernels of each architecture, and the choice among them; generic.go is the portable one
//	avx*_amd64.go  generated, as are single_amd64.go and blocks_amd64.go
//	measure.go     measures the kernels; clock_*.go read a thread's CPU time
//	sums.go        Sums
package hashchain
