package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// emitBlocks generates AVX2 assembly that computes the SHA-512 of four messages at once, one per lane
// (64-bit element of a vector). A row is a vector that holds the same word of all four messages.
func emitBlocks() {
	x := newAVX2()
	TEXT("blocksAVX2", 0, "func(st *[8][4]uint64, data *[4]*byte, n uint64)")
	Pragma("noescape")
	Doc("blocksAVX2 takes 4 hashes on by n > 0 blocks of their data; st holds word w of lane l at st[w][l].")
	st, data, n := Load(Param("st"), reg.RDI), Load(Param("data"), reg.RSI), Load(Param("n"), reg.RCX)
	x.begin()
	swap := GLOBL("bigEndian", RODATA|NOPTR)
	for i := range 4 {
		DATA(8*i, U64(0x0001020304050607+uint64(8*(i%2))*0x0101010101010101))
	}
	lanes := [4]reg.Register{reg.R8, reg.R9, reg.R10, reg.R11}
	for l, p := range lanes {
		MOVQ(Mem{Base: data, Disp: 8 * l}, p)
	}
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
		VMOVDQU(Mem{Base: st, Disp: i * rowBytes}, s)
	}
	VPXOR(r.s[1], r.s[2], r.bc)
	for t := range 80 {
		x.round(t, &r)
	}
	for i, s := range r.s {
		VPADDQ(Mem{Base: st, Disp: i * rowBytes}, s, s)
		VMOVDQU(s, Mem{Base: st, Disp: i * rowBytes})
	}
	for _, p := range lanes {
		ADDQ(U32(128), p)
	}
	DECQ(n)
	JNZ(LabelRef("block"))
	x.end()
}
