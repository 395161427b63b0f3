package hashchain

import "crypto/sha512"

// generic is the reference kernel: the standard library in a loop. Every other
// kernel is tested against it.
var generic = kernel{
	name:      "generic",
	lanes:     1,
	cost:      829,
	available: func() bool { return true },
	run: func(s *state, at int, n uint64) {
		v := s.value(at)
		for ; n > 0; n-- {
			v = sha512.Sum512(v[:])
		}
		s.set(at, &v)
	},
}

// genericLanes is how many chains share a core if only the generic kernel is available. More than one is no
// faster, but keeps short chains from waiting for the end of a long one.
const genericLanes = 4
