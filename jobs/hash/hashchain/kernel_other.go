//go:build !amd64 || purego

package hashchain

// native lists the kernels of this build beside the generic one: there are
// none. On arm64 crypto/sha512 uses the SHA-512 instructions by itself.
var native []*kernel

// Features returns the CPU features that kernels need and this machine has.
func Features() []string { return nil }

func blockKernels() []blockKernel { return nil }
