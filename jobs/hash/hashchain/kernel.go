package hashchain

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// MaxLanes bounds the lanes of a kernel and of an executor.
const MaxLanes = 16

// state holds one hash per lane, as native words in the layout that kernels need: word w of lane l is at
// [w][l]. A hash is converted from or to bytes only when a chain is added or read.
type state [8][MaxLanes]uint64

func (s *state) set(lane int, v *[64]byte) {
	for w := range s {
		s[w][lane] = binary.BigEndian.Uint64(v[8*w:])
	}
}

func (s *state) value(lane int) (v [64]byte) {
	for w := range s {
		binary.BigEndian.PutUint64(v[8*w:], s[w][lane])
	}
	return v
}

// equalLanes reports whether s and o have the same values in the given number of leading lanes.
func (s *state) equalLanes(o *state, lanes int) bool {
	for w := range s {
		if !slices.Equal(s[w][:lanes], o[w][:lanes]) {
			return false
		}
	}
	return true
}

// move copies the value of one lane into another.
func (s *state) move(to, from int) {
	for w := range s {
		s[w][to] = s[w][from]
	}
}

// kernel is a routine that advances several chains by the same number of steps.
type kernel struct {
	name  string
	lanes int // divides MaxLanes
	// cost is what one step of all lanes takes, in cycles of one core. Only
	// the ratios between the kernels' costs matter.
	cost      int
	available func() bool
	// run advances k.lanes consecutive lanes of s by n > 0 steps each. The parameter "at" is the index of the first,
	// and a multiple of k.lanes. Unused lanes hash whatever they contain. run writes nothing until all lanes are
	// done, so that a panic leaves a consistent state.
	run func(s *state, at int, n uint64)
}

// advance advances the given number of chains in s by n steps, k.lanes chains at a time. It never passes n =
// 0 to a kernel, whose loop runs at least once.
func (k *kernel) advance(s *state, chains int, n uint64) {
	if n == 0 {
		return
	}
	for at := 0; at < chains; at += k.lanes {
		k.run(s, at, n)
	}
}

// isCorrect reports whether the kernel agrees with the reference on a few steps of distinct chains, for every
// possible number of chains.
func (k *kernel) isCorrect() bool {
	for chains := 1; chains <= MaxLanes; chains++ {
		var s state
		for i := range chains {
			v := Value([]byte{byte(chains), byte(i)}, 1)
			s.set(i, &v)
		}
		k.advance(&s, chains, 3)
		for i := range chains {
			if s.value(i) != Value([]byte{byte(chains), byte(i)}, 4) {
				return false
			}
		}
	}
	return true
}

// registry returns every kernel of this build, the reference first.
func registry() []*kernel {
	return append([]*kernel{&generic}, native...)
}

// selectKernel returns the kernel of that name, and an error if this build has
// none or this machine cannot run it.
func selectKernel(name string) (*kernel, error) {
	for _, k := range registry() {
		if k.name != name {
			continue
		}
		if !k.available() {
			return nil, fmt.Errorf("kernel %s: this machine cannot run it", name)
		}
		return k, nil
	}
	return nil, fmt.Errorf("kernel %s: not in this build", name)
}

// Kernel describes one kernel of this build.
type Kernel struct {
	Name      string
	Lanes     int
	Available bool // this machine can run it
	// Wrong means that the kernel computed wrong values in the self-test before its first use. It is then
	// disabled, and an operator should be notified.
	Wrong bool
	// Rate is the hashes per second of one core with all lanes full, as measured by [Calibrate]. It is 0 before
	// calibration, and for unused kernels.
	Rate float64
}

// Kernels lists the kernels of this build, the generic one first. Safe for
// concurrent use.
func Kernels() []Kernel { return slices.Clone(current().list) }

// Lanes returns how many chains fill an executor on this machine: fewer leave lanes of the widest kernel
// empty, and more are no faster.
func Lanes() int { return current().d.lanes }

// Choice returns the name of the kernel used for the given number of active chains, 1 to MaxLanes.
func Choice(chains int) string {
	return current().d.byActive[min(max(chains, 1), MaxLanes)].name
}

// kernelSelection lists the kernels of this build and which of them to use. It is read-only.
type kernelSelection struct {
	list   []Kernel
	usable []*kernel // the kernels that this machine can run and that passed the self-test
	d      *dispatch
}

// probe tests every kernel once, and chooses among the correct ones by their built-in costs.
var probe = sync.OnceValue(func() *kernelSelection { return selfTestKernels(registry()) })

func selfTestKernels(ks []*kernel) *kernelSelection {
	c := &kernelSelection{}
	for _, k := range ks {
		d := Kernel{Name: k.name, Lanes: k.lanes, Available: k.available()}
		if d.Available {
			if d.Wrong = k != &generic && !k.isCorrect(); !d.Wrong {
				c.usable = append(c.usable, k)
			}
		}
		c.list = append(c.list, d)
	}
	c.d = newDispatch(c.usable)
	return c
}

// calibrated is the choice of Calibrate, or nil before the first call.
var calibrated atomic.Pointer[kernelSelection]

// current returns the selection of kernels in effect: that of Calibrate, or else that of probe.
func current() *kernelSelection {
	if c := calibrated.Load(); c != nil {
		return c
	}
	return probe()
}

// Calibrate returns the kernels with their rates. Executors created afterwards use the fastest. Only the first call
// of a process measures, for about 5 ms a kernel. It is safe for concurrent use.
func Calibrate() []Kernel {
	calibrated.Store(measured())
	return Kernels()
}

// measured times the kernels of probe once, and chooses among them by those times.
var measured = sync.OnceValue(func() *kernelSelection {
	c := probe()
	step := stepTimes(c.usable)
	n := &kernelSelection{list: slices.Clone(c.list), usable: c.usable, d: c.d.withCosts(c.usable, step)}
	for i, k := range c.usable {
		for j := range n.list {
			if n.list[j].Name == k.name {
				n.list[j].Rate = float64(k.lanes) * 1e9 / step[i]
			}
		}
	}
	return n
})

// dispatch selects a kernel for each number of active chains. It is read-only.
type dispatch struct {
	lanes    int                   // how many chains fill an executor; see Lanes
	byActive [MaxLanes + 1]*kernel // by the number of active chains
	// concurrent is how many chains are advanced at once, by the number of active chains. It is fewer than all
	// if it is faster to let the chains take turns in a narrower kernel whose lanes are all full.
	concurrent [MaxLanes + 1]int
}

// newDispatch selects, for each number of chains, the kernel that advances all of them by one step at the
// lowest total cost, counting repeated calls of a narrow kernel.
func newDispatch(ks []*kernel) *dispatch {
	cost := make([]float64, len(ks))
	for i, k := range ks {
		cost[i] = float64(k.cost)
	}
	return (&dispatch{}).withCosts(ks, cost)
}

// switchRatio is the cost, relative to the current kernel's, that another kernel must beat to replace it. A
// measurement of a few milliseconds is off by a few percent.
const switchRatio = 0.95

// withCosts returns a new dispatch, given the cost of one step of each kernel in ks. Where the costs are
// about equal, d's choice is kept.
func (d *dispatch) withCosts(ks []*kernel, cost []float64) *dispatch {
	out := &dispatch{lanes: 1}
	var spent [MaxLanes + 1]float64 // cost of a step, by number of chains
	for active := 1; active <= MaxLanes; active++ {
		all := func(i int) float64 { return float64((active+ks[i].lanes-1)/ks[i].lanes) * cost[i] }
		best := 0
		for i := range ks {
			if all(i) < all(best) {
				best = i
			}
		}
		if before := slices.Index(ks, d.byActive[active]); before >= 0 && all(best) > switchRatio*all(before) {
			best = before
		}
		out.byActive[active], out.concurrent[active], spent[active] = ks[best], active, all(best)
		out.lanes = max(out.lanes, ks[best].lanes)
	}
	for active := MaxLanes; active > 0; active-- {
		for n := active - 1; n > 0; n-- {
			now := out.concurrent[active]
			if spent[n]/float64(n) < switchRatio*spent[now]/float64(now) {
				out.byActive[active], out.concurrent[active] = out.byActive[n], n
			}
		}
	}
	if out.lanes == 1 {
		out.lanes = genericLanes
	}
	return out
}
