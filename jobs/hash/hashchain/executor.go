package hashchain

import "iter"

// Chain is a position in a hash chain. Iterations is the chain's length, Done is the number of iterations
// computed so far, and Value is the hash after those. The caller chooses Tag, which identifies the chain in its executor.
type Chain[T comparable] struct {
	Tag              T
	Done, Iterations uint64
	Value            [64]byte
}

// Executor advances chains together, each in a lane. A lane whose chain ends is free at once; the caller can
// refill it and continue. It starts no goroutine and is not safe for concurrent use.
type Executor[T comparable] struct {
	d          *dispatch
	lanes      int
	active     int // number of lanes in use, which are always the first lanes
	nextPaused int // the lane whose chain pauses next, if not all chains advance at once

	// The lanes are stored as one array per field, because kernels need the values to be contiguous.
	state state
	left  [MaxLanes]uint64 // iterations still to compute
	done  [MaxLanes]uint64
	tag   [MaxLanes]T

	ended []Chain[T] // finished chains that Done has not returned yet
}

// NewExecutor returns an executor with the given number of lanes, at most MaxLanes. 0 means the number that
// suits this machine's kernels; see [Lanes].
func NewExecutor[T comparable](lanes int) *Executor[T] {
	return newExecutor[T](lanes, current().d)
}

func newExecutor[T comparable](lanes int, d *dispatch) *Executor[T] {
	if lanes <= 0 {
		lanes = d.lanes
	}
	return &Executor[T]{d: d, lanes: min(lanes, MaxLanes)}
}

// Lanes returns the maximum number of active chains.
func (e *Executor[T]) Lanes() int { return e.lanes }

// Active returns the number of chains that have not ended.
func (e *Executor[T]) Active() int { return e.active }

// Free returns the number of lanes without a chain.
func (e *Executor[T]) Free() int { return e.lanes - e.active }

// Add puts a chain into a free lane and reports whether there was one. A chain that is
// already complete needs no lane, and is returned by the next call of [Executor.Done].
// The tag must differ from those of the active chains.
func (e *Executor[T]) Add(c Chain[T]) bool {
	if c.Done >= c.Iterations {
		e.ended = append(e.ended, c)
		return true
	}
	if e.active == e.lanes {
		return false
	}
	i := e.active
	e.state.set(i, &c.Value)
	e.tag[i] = c.Tag
	e.done[i], e.left[i] = c.Done, c.Iterations-c.Done
	e.active++
	return true
}

// Advance advances the active chains by the same number of steps: at most steps, and
// no further than the first chain's end. If a narrower kernel with all lanes full is faster
// overall, the chains that do not fit are left out of this call, and others are left out of the next.
// Advance returns the total number of hashes computed. If a kernel panics, every
// chain is left at a valid position, and chains that were not reached are unchanged.
func (e *Executor[T]) Advance(steps uint64) uint64 {
	if e.active == 0 {
		return 0
	}

	k, now := e.d.byActive[e.active], e.d.concurrent[e.active]
	n := steps
	for _, left := range e.left[:now] {
		n = min(n, left)
	}

	if n > 0 {
		for lo := 0; lo < now; lo += k.lanes {
			k.run(&e.state, lo, n)
			for i := lo; i < min(lo+k.lanes, now); i++ {
				e.done[i] += n
				e.left[i] -= n
			}
		}
	}
	hashes := n * uint64(now)

	for i := now; i < e.active; i++ { // waiting chains change places with running chains
		e.swap(i, e.nextPaused%now)
		e.nextPaused++
	}

	for i := e.active - 1; i >= 0; i-- {
		if e.left[i] == 0 {
			e.ended = append(e.ended, e.chain(i))
			e.drop(i)
		}
	}

	return hashes
}

// Done returns the chains that have ended since the last call. The slice is valid until the next Add or
// Advance.
func (e *Executor[T]) Done() []Chain[T] {
	ended := e.ended
	e.ended = e.ended[:0]
	return ended
}

// Remove removes an active chain and returns its position. It reports false if no active chain has the tag;
// a chain that has ended is still returned by Done.
func (e *Executor[T]) Remove(tag T) (Chain[T], bool) {
	for i := range e.active {
		if e.tag[i] == tag {
			c := e.chain(i)
			e.drop(i)
			return c, true
		}
	}
	return Chain[T]{}, false
}

// All yields the position of each active chain. The executor must not be changed during the iteration.
func (e *Executor[T]) All() iter.Seq[Chain[T]] {
	return func(yield func(Chain[T]) bool) {
		for i := range e.active {
			if !yield(e.chain(i)) {
				return
			}
		}
	}
}

func (e *Executor[T]) chain(i int) Chain[T] {
	return Chain[T]{Tag: e.tag[i], Done: e.done[i], Iterations: e.done[i] + e.left[i], Value: e.state.value(i)}
}

// swap exchanges the chains of two lanes.
func (e *Executor[T]) swap(i, j int) {
	v := e.state.value(i)
	e.state.move(i, j)
	e.state.set(j, &v)
	e.tag[i], e.tag[j] = e.tag[j], e.tag[i]
	e.done[i], e.done[j] = e.done[j], e.done[i]
	e.left[i], e.left[j] = e.left[j], e.left[i]
}

// drop frees lane i. The last lane in use takes its place.
func (e *Executor[T]) drop(i int) {
	e.active--
	last := e.active
	if i != last {
		e.state.move(i, last)
		e.tag[i], e.done[i], e.left[i] = e.tag[last], e.done[last], e.left[last]
	}
	var none T
	e.tag[last] = none // lets the garbage collector free what a pointer tag refers to
}
