package main

import (
	"slices"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// This file generates assembly that advances 16 SHA-512 chains; a step hashes the previous hash. The
// target has four vector ports and a latency of two cycles (Zen 5). One group of 8 lanes cannot keep
// the ports busy, since each instruction depends on the previous one. Two groups can, half a step
// apart: the early group runs rounds 0 to 39 while the late group runs rounds 40 to 79. Rounds with few
// instructions then overlap rounds with many, and the loop is only half a step long. Its 17 KB of code fit the
// micro-op cache; twice as much code does not, and runs 50% longer.
//
// Each group has 8 state registers and 8 temporary registers. The message schedule is a ring of 16
// rows in the stack frame, read as memory operands. A lane is one chain's 64-bit element of a vector, and a row
// is one word of 8 lanes. k, iv and padding are SHA-512's round constants, initial value and message words 8 to 15.

const ringRow = 64 // bytes in a row of a ring: one word of 8 lanes

// unit is the set of ports that can execute an instruction.
type unit int

const (
	anyPort     unit = iota // any of the four vector ports
	rotatePorts             // either of the two ports that can rotate
	noPort                  // loads of constants and moves between registers
	stores
)

// placed is an instruction with the locations that it reads and writes. Locations 0 to 31 are registers;
// those from the constant "ring" upward are the rows of the two rings.
type placed struct {
	emit   func()
	unit   unit
	reads  []int
	writes int
}

// ring is the first location that is a row of a ring, and not a register; see placed.
const ring = 32

// group generates the code for one of the two groups of 8 lanes, which runs one half of a step.
type group struct {
	table *constants
	base  reg.Register // base address of the constant table
	rows  reg.Register // base address of the group's ring
	first int          // the location of its ring's first row; see the type placed
	state [8]int       // the registers of a to h
	free  []int        // unused temporary registers, in the order they were freed
	code  []placed
}

// take allocates a temporary register.
func (g *group) take() int {
	r := g.free[0]
	g.free = g.free[1:]
	return r
}

func (g *group) release(r ...int) { g.free = append(g.free, r...) }

// row returns the ring row of schedule word t.
func (g *group) row(t int) int { return g.first + t%16 }

func (g *group) operand(at int) Op {
	if at >= ring {
		return Mem{Base: g.rows, Disp: ringRow * (at - g.first)}
	}
	return zmm[at]
}

func (g *group) constant(c uint64) Mem { return Mem{Base: g.base, Disp: 8 * g.table.index(c)} }

// put appends an instruction that runs on u, reads the locations from, and writes the location to.
func (g *group) put(u unit, to int, emit func(), from ...int) {
	g.code = append(g.code, placed{emit, u, from, to})
}

func (g *group) move(from, to int) {
	u := noPort
	if to >= ring {
		u = stores
	}
	g.put(u, to, func() { VMOVDQA64(g.operand(from), g.operand(to)) }, from)
}

func (g *group) load(c uint64, to int) {
	m := g.constant(c)
	g.put(noPort, to, func() { VPBROADCASTQ(m, zmm[to]) })
}

func (g *group) addConstant(c uint64, from, to int) {
	m := g.constant(c)
	g.put(anyPort, to, func() { VPADDQ_BCST(m, zmm[from], zmm[to]) }, from)
}

// add adds a register or a row to a register.
func (g *group) add(from, to int) {
	g.put(anyPort, to, func() { VPADDQ(g.operand(from), zmm[to], zmm[to]) }, from, to)
}

// ternary applies a truth table to the registers x, y and z, and leaves the result in x.
func (g *group) ternary(table uint8, x, y, z int) {
	g.put(anyPort, x, func() { VPTERNLOGQ(U8(table), zmm[z], zmm[y], zmm[x]) }, x, y, z)
}

// sigma returns a new register with the xor of an operand's rotations by n0, n1 and n2 bits. If the parameter shift
// is true, the third term is a right shift instead.
func (g *group) sigma(from int, n0, n1, n2 uint8, shift bool) int {
	r := [3]int{g.take(), g.take(), g.take()}
	for i, n := range []uint8{n0, n1, n2} {
		if shift && i == 2 {
			g.put(rotatePorts, r[i], func() { VPSRLQ(U8(n), g.operand(from), zmm[r[i]]) }, from)
		} else {
			g.put(rotatePorts, r[i], func() { VPRORQ(U8(n), g.operand(from), zmm[r[i]]) }, from)
		}
	}
	g.ternary(tableXor, r[0], r[1], r[2])
	g.release(r[1], r[2])
	return r[0]
}

func (g *group) round(t int) {
	if t == 0 {
		g.round0()
		return
	}

	a, b, c, d := g.state[0], g.state[1], g.state[2], g.state[3]
	e, f, gg, h := g.state[4], g.state[5], g.state[6], g.state[7]
	switch { // compute W[t] + K[t] + h in the register of h
	case t <= 3: // h is a constant of the initial value
		g.move(g.row(t), h)
		g.addConstant(k[t]+iv[7-t], h, h)
	case t < 8:
		g.add(g.row(t), h)
		g.addConstant(k[t], h, h)
	case t < 16:
		g.addConstant(k[t]+padding[t-8], h, h)
	default:
		g.addConstant(k[t], h, h)
		w := g.word(t)
		g.add(w, h)
		g.release(w)
	}

	s1, ch := g.sigma(e, 14, 18, 41, false), g.take()
	g.move(e, ch)
	g.ternary(tableCh, ch, f, gg)
	g.add(ch, h)
	g.add(s1, h)
	g.release(ch, s1)
	g.add(h, d)

	s0, maj := g.sigma(a, 28, 34, 39, false), g.take()
	g.move(a, maj)
	g.ternary(tableMaj, maj, b, c)
	g.add(maj, h)
	g.add(s0, h)
	g.release(maj, s0)

	g.state = [8]int{h, a, b, c, d, e, f, gg}
}

// round0 emits round 0, whose input state is constant. Only the new a and e vary.
func (g *group) round0() {
	p := &program{}
	s := [8]val{}
	for i := range s {
		s[i] = constant(iv[i])
	}
	t1 := k[0] + iv[7] + p.ternary(tableCh, s[4], s[5], s[6]).c + p.bigSigma1(s[4]).c
	w := g.take()
	g.move(g.row(0), w)
	g.addConstant(t1+iv[3], w, g.state[4])
	g.addConstant(t1+p.ternary(tableMaj, s[0], s[1], s[2]).c+p.bigSigma0(s[0]).c, w, g.state[0])
	g.release(w)
	for _, i := range []int{1, 2, 3, 5, 6} { // h is not loaded: rounds 1 to 3 fold it into their round constants
		g.load(iv[i-1], g.state[i])
	}
}

// word computes schedule word t >= 16, stores it in its row and returns its register.
func (g *group) word(t int) int {
	p := &program{}
	known := func(t int) (uint64, bool) {
		if t >= 8 && t < 16 {
			return padding[t-8], true
		}
		return 0, false
	}

	sum, c := -1, uint64(0)
	plus := func(r int) { // r is a temporary register, which plus reuses or frees
		if sum < 0 {
			sum = r
			return
		}
		g.add(r, sum)
		g.release(r)
	}

	if w, is := known(t - 15); is {
		c += p.smallSigma0(constant(w)).c
	} else {
		plus(g.sigma(g.row(t-15), 1, 8, 7, true))
	}

	for _, back := range []int{16, 7} {
		if w, is := known(t - back); is {
			c += w
		} else if sum >= 0 {
			g.add(g.row(t-back), sum)
		} else {
			sum = g.take()
			g.move(g.row(t-back), sum)
		}
	}

	if w, is := known(t - 2); is {
		c += p.smallSigma1(constant(w)).c
	} else {
		plus(g.sigma(g.row(t-2), 19, 61, 6, true))
	}

	if c != 0 {
		g.addConstant(c, sum, sum)
	}
	g.move(sum, g.row(t))
	return sum
}

// finish adds the initial value: the sums are the first words of the next step.
func (g *group) finish() {
	for i, s := range g.state {
		g.addConstant(iv[i], s, s)
		g.move(s, g.row(i))
	}
}

// emitAVX512x2 emits the kernel. A call runs 2n+1 half steps; in the first and the last,
// only one group does useful work.
func emitAVX512x2() error {
	TEXT("stepsAVX512x2", 0, "func(st *[8][16]uint64, n uint64)")
	Pragma("noescape")
	Doc("stepsAVX512x2 takes 16 chains on by n > 0 steps; st holds word w of lane l at st[w][l].")

	frame := AllocLocal(32*ringRow + ringRow) // two rings, and room to align them
	st, left, first := Load(Param("st"), reg.RDI), Load(Param("n"), reg.RCX), reg.R8

	table := &constants{at: map[uint64]int{}}
	early := &group{table: table, base: reg.RAX, rows: reg.RDX, first: ring}     // in rounds 0 to 39
	late := &group{table: table, base: reg.RAX, rows: reg.RBX, first: ring + 16} // in rounds 40 to 79
	LEAQ(NewDataAddr(NewStaticSymbol("stepConstants2"), 0), reg.RAX)
	LEAQ(frame.Offset(ringRow-1), early.rows)
	ANDQ(I32(-ringRow), early.rows)
	LEAQ(Mem{Base: early.rows, Disp: 16 * ringRow}, late.rows)
	for i, g := range []*group{early, late} {
		for j := range g.state {
			g.state[j] = 8*i + j
			g.free = append(g.free, 16+8*i+j)
		}
	}

	copyLanes := func(half int, in bool) {
		for w := range 8 {
			column := Mem{Base: st, Disp: (2*w + half) * ringRow}
			if in {
				VMOVDQU64(column, zmm[16])
				VMOVDQU64(zmm[16], early.operand(early.row(w)))
			} else {
				VMOVDQU64(early.operand(early.row(w)), zmm[16])
				VMOVDQU64(zmm[16], column)
			}
		}
	}

	copyLanes(0, true)
	SHLQ(Imm(1), left) // 2n, the number of half steps that follow the first
	MOVQ(left, first)

	align(64)
	Label("half")
	var code []placed
	for t := range 40 {
		early.round(t)
		late.round(40 + t)
		code = append(code, alternate(early, late)...)
	}
	late.finish()
	code = append(code, alternate(early, late)...)
	for _, i := range orderForPorts(code) {
		code[i].emit()
	}

	for i := range 8 { // swap the early and late groups
		VMOVDQA64(zmm[early.state[i]], zmm[late.state[i]])
	}
	XCHGQ(early.rows, late.rows)
	CMPQ(left, first)
	JEQ(LabelRef("second"))
	DECQ(left)
	JEQ(LabelRef("last"))
	JNS(LabelRef("half"))

	copyLanes(1, false)
	VZEROUPPER()
	RET()

	Label("second") // the other group begins
	copyLanes(1, true)
	DECQ(left)
	JMP(LabelRef("half"))

	Label("last") // the first group has ended
	copyLanes(0, false)
	JMP(LabelRef("half"))

	GLOBL("stepConstants2", RODATA|NOPTR)
	for i, c := range table.list {
		DATA(8*i, U64(c))
	}

	return nil
}

// alternate interleaves the pending instructions of two groups, and removes them from the groups.
func alternate(a, b *group) (code []placed) {
	for i := range max(len(a.code), len(b.code)) {
		for _, g := range []*group{a, b} {
			if i < len(g.code) {
				code = append(code, g.code[i])
			}
		}
	}
	a.code, b.code = nil, nil
	return code
}

// orderForPorts returns an instruction order, as indexes, for a core that issues four
// instructions per cycle with a latency of two. The critical path comes first, and rotates
// take only every other slot: Zen 5 assigns ports round-robin before operands are ready,
// and loses up to 10% when rotates collide.
func orderForPorts(code []placed) []int {
	const (
		window  = 200 // lookahead, in instructions
		latency = 8   // issue slots before a result can be read
		patient = 8   // number of empty slots before a rotate may take a slot of the wrong parity
	)

	type dependency struct{ on, after int }
	needs := make([][]dependency, len(code))
	writer, readers := map[int]int{}, map[int][]int{}
	for i, in := range code {
		for _, r := range in.reads {
			if w, ok := writer[r]; ok {
				after := latency
				if code[w].unit == noPort {
					after = 0
				}
				needs[i] = append(needs[i], dependency{w, after})
			}
			readers[r] = append(readers[r], i)
		}

		if w, ok := writer[in.writes]; ok {
			needs[i] = append(needs[i], dependency{w, 0})
		}
		for _, r := range readers[in.writes] {
			if r != i {
				needs[i] = append(needs[i], dependency{r, 0})
			}
		}
		writer[in.writes], readers[in.writes] = i, nil
	}

	height := make([]int, len(code)) // length of the longest dependent path, in slots
	for i := len(code) - 1; i >= 0; i-- {
		for _, n := range needs[i] {
			height[n.on] = max(height[n.on], height[i]+n.after)
		}
	}

	const waits = -1                             // marks an instruction that has no slot yet
	at := slices.Repeat([]int{waits}, len(code)) // the slot of each instruction
	order := make([]int, 0, len(code))
	oldest := 0
	place := 0 // the current issue slot

	next := func(units ...unit) bool {
		for oldest < len(code) && at[oldest] != waits {
			oldest++
		}

		best := -1
		for i := oldest; i < min(len(code), oldest+window); i++ {
			if at[i] != waits || !slices.Contains(units, code[i].unit) || best >= 0 && height[i] <= height[best] {
				continue
			}
			if !slices.ContainsFunc(needs[i], func(n dependency) bool { return at[n.on] == waits || at[n.on]+n.after > place }) {
				best = i
			}
		}

		if best < 0 {
			return false
		}
		at[best] = place
		order = append(order, best)
		return true
	}

	filled, empty := 0, 0
	for ; len(order) < len(code); place++ {
		for next(noPort) { // these need no slot
		}
		if filled%2 == 0 && next(rotatePorts) || next(anyPort, stores) || empty > patient && next(rotatePorts) {
			filled, empty = filled+1, 0
		} else {
			empty++
		}
	}

	return order
}
