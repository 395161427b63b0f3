package main

import (
	"fmt"
	"slices"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// This file generates the kernels that compute the SHA-512 of several messages at once, one per lane (64-bit
// element of a vector). A row is a vector that holds the same word of all messages.

// stateRowBytes is the distance between the rows of the state, which has room for eight lanes.
const stateRowBytes = 8 * 8

var lanePointers = []reg.Register{reg.R8, reg.R9, reg.R10, reg.R11, reg.R12, reg.R13, reg.RBX, reg.RDX}

func emitBlocks() {
	swap := GLOBL("bigEndian", RODATA|NOPTR)
	for i := range 8 {
		DATA(8*i, U64(0x0001020304050607+uint64(8*(i%2))*0x0101010101010101))
	}
	emitBlocksAVX2(swap)
	emitBlocksAVX512(swap)
}

// beginBlocks starts a kernel, and loads a pointer to the data of each lane.
func beginBlocks(name string, lanes []reg.Register) (st, n reg.Register) {
	TEXT(name, 0, "func(st *[8][8]uint64, data *[8]*byte, n uint64)")
	Pragma("noescape")
	Doc(fmt.Sprintf("%s advances the first %d hashes by n > 0 blocks of their data; st holds word w of lane l at st[w][l].", name, len(lanes)))
	st, data, n := Load(Param("st"), reg.RDI), Load(Param("data"), reg.RSI), Load(Param("n"), reg.RCX)
	for l, p := range lanes {
		MOVQ(Mem{Base: data, Disp: 8 * l}, p)
	}
	return st, n
}

// nextBlock ends the loop over the blocks.
func nextBlock(lanes []reg.Register, n reg.Register) {
	for _, p := range lanes {
		ADDQ(U32(128), p)
	}
	DECQ(n)
	JNZ(LabelRef("block"))
}

func emitBlocksAVX2(swap Mem) {
	x, lanes := newAVX2(), lanePointers[:4]
	st, n := beginBlocks("blocksAVX2", lanes)
	x.begin()

	align(64)
	Label("block")
	for t := 0; t < 16; t += 2 { // two words of each lane become two rows
		VMOVDQU(Mem{Base: lanes[0], Disp: 8 * t}, reg.X0)
		VMOVDQU(Mem{Base: lanes[1], Disp: 8 * t}, reg.X1)
		VINSERTI128(U8(1), Mem{Base: lanes[2], Disp: 8 * t}, reg.Y0, reg.Y0)
		VINSERTI128(U8(1), Mem{Base: lanes[3], Disp: 8 * t}, reg.Y1, reg.Y1)
		VPUNPCKLQDQ(reg.Y1, reg.Y0, reg.Y2)
		VPUNPCKHQDQ(reg.Y1, reg.Y0, reg.Y3)
		for i, row := range []reg.VecPhysical{reg.Y2, reg.Y3} {
			VPSHUFB(swap, row, row)
			VMOVDQU(row, x.word(t+i))
		}
	}

	r := firstState
	for i, s := range r.s {
		VMOVDQU(Mem{Base: st, Disp: i * stateRowBytes}, s)
	}
	VPXOR(r.s[1], r.s[2], r.bc)

	for t := range 80 {
		x.round(t, &r)
	}

	for i, s := range r.s {
		VPADDQ(Mem{Base: st, Disp: i * stateRowBytes}, s, s)
		VMOVDQU(s, Mem{Base: st, Disp: i * stateRowBytes})
	}

	nextBlock(lanes, n)
	x.end()
}

// emitBlocksAVX512 keeps the state and the last 16 words of the schedule in registers.
func emitBlocksAVX512(swap Mem) {
	constants := GLOBL("roundConstants", RODATA|NOPTR)
	for t, c := range k {
		DATA(8*t, U64(c))
	}

	lanes := lanePointers
	st, n := beginBlocks("blocksAVX512", lanes)
	tmp, s, w := zmm[:3], slices.Clone(zmm[8:16]), zmm[16:]

	// addSigma adds the xor of three terms to sum: v rotated by n0, v rotated by n1, and v rotated or shifted by n2.
	// The parameter "third" is the instruction for the last term.
	addSigma := func(sum, v reg.VecPhysical, n0, n1, n2 uint8, third func(...Op)) {
		VPRORQ(U8(n0), v, tmp[0])
		VPRORQ(U8(n1), v, tmp[1])
		third(U8(n2), v, tmp[2])
		VPTERNLOGQ(U8(tableXor), tmp[2], tmp[1], tmp[0])
		VPADDQ(tmp[0], sum, sum)
	}
	addTernary := func(sum reg.VecPhysical, table uint8, x, y, z reg.VecPhysical) {
		VMOVDQA64(x, tmp[0])
		VPTERNLOGQ(U8(table), z, y, tmp[0])
		VPADDQ(tmp[0], sum, sum)
	}

	LEAQ(constants, reg.RAX)
	for i, row := range s {
		VMOVDQU64(Mem{Base: st, Disp: i * stateRowBytes}, row)
	}

	align(64)
	Label("block")
	for t := 0; t < 16; t += 2 { // two words of each lane become two rows
		VMOVDQU(Mem{Base: lanes[0], Disp: 8 * t}, reg.X0)
		VMOVDQU(Mem{Base: lanes[1], Disp: 8 * t}, reg.X1)
		for l := 2; l < len(lanes); l++ {
			VINSERTI32X4(U8(l/2), Mem{Base: lanes[l], Disp: 8 * t}, zmm[l%2], zmm[l%2])
		}
		VPUNPCKLQDQ(reg.Z1, reg.Z0, w[t])
		VPUNPCKHQDQ(reg.Z1, reg.Z0, w[t+1])
		VPSHUFB(swap, w[t], w[t])
		VPSHUFB(swap, w[t+1], w[t+1])
	}

	for t := range 80 {
		word := w[t%16]
		if t >= 16 {
			addSigma(word, w[(t-15)%16], 1, 8, 7, VPSRLQ)
			VPADDQ(w[(t-7)%16], word, word)
			addSigma(word, w[(t-2)%16], 19, 61, 6, VPSRLQ)
		}

		a, b, c, d, e, f, g, h := s[0], s[1], s[2], s[3], s[4], s[5], s[6], s[7]
		VPADDQ_BCST(Mem{Base: reg.RAX, Disp: 8 * t}, h, h)
		VPADDQ(word, h, h)
		addTernary(h, tableCh, e, f, g)
		addSigma(h, e, 14, 18, 41, VPRORQ)
		VPADDQ(h, d, d)
		addTernary(h, tableMaj, a, b, c)
		addSigma(h, a, 28, 34, 39, VPRORQ)
		s = []reg.VecPhysical{h, a, b, c, d, e, f, g} // after 80 rounds each variable is back in its first register
	}

	for i, row := range s {
		VPADDQ(Mem{Base: st, Disp: i * stateRowBytes}, row, row)
		VMOVDQU64(row, Mem{Base: st, Disp: i * stateRowBytes})
	}

	nextBlock(lanes, n)
	VZEROUPPER()
	RET()
}
