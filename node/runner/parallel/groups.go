package parallel

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"

	"workmanager/node/runner/input"
)

// This file groups input rows (one value from each input source) into jobs, as GNU parallel does. -n and -N set
// maxArgs (-1 if unset; 0 runs a job per row without values), and -L sets maxLines.

// defaultMaxChars is the length to which -m, -X and --xargs fill a line. The value is half of
// Linux's limit for one argument, so that the command can pass the line to another shell.
const defaultMaxChars = 64_000

// records yields the values of each job: one row, or as many as -n, -N, -L, -m and -X specify. The
// command is parsed before the first record, when the header is known.
func (inv *Invocation) records(ctx context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		r := &reader{Options: inv.opts, stdin: inv.Stdin}
		g := grouper{inv: inv, emit: func(rows [][]string) bool {
			if inv.opts.maxArgs == 0 {
				rows = nil
			}
			return yield(input.Record{Fields: slices.Concat(rows...)}, nil)
		}}

		isFirst := true
		for row, err := range r.rows(ctx) {
			if err == nil && isFirst {
				isFirst = false
				inv.names = r.names
				inv.width = len(row)
				if g.maxRows() > 1 {
					inv.evaluator.rowWidth = len(row)
				}
				err = inv.parseTemplates()
			}
			if err != nil {
				yield(input.Record{}, err)
				return
			}

			if !g.add(row) {
				return
			}
		}
		g.end()
	}
}

// grouper collects the rows of one job.
type grouper struct {
	inv    *Invocation
	emit   func([][]string) bool // reports whether to continue
	rows   [][]string
	length int // length of the command line
}

// maxRows returns the largest number of rows of a job.
func (g *grouper) maxRows() int {
	switch o := g.inv.opts; {
	case o.maxArgs >= 0:
		return max(o.maxArgs, 1)
	case o.maxLines > 0:
		return o.maxLines
	case o.fillsLine:
		return math.MaxInt
	}
	return 1
}

func (g *grouper) add(row []string) bool {
	o := g.inv.opts
	if g.maxRows() > 1 {
		alone := len(g.inv.line(input.Record{Fields: row}, 1))
		added := len(g.inv.line(input.Record{Fields: slices.Concat(row, row)}, 1)) - alone
		if g.inv.usesPerl() && g.inv.evaluator.measuresLines {
			g.inv.evaluator.dropResults(0)
		}

		isTooLong := len(g.rows) > 0 && g.length+added >= cmp.Or(o.maxChars, defaultMaxChars)
		if len(g.rows) == g.maxRows() || isTooLong {
			if !g.flush(len(g.rows)) {
				return false
			}
		}

		g.length += added
		if len(g.rows) == 0 {
			g.length = alone
		}
	}

	g.rows = append(g.rows, row)
	n := g.maxRows()
	// With -m and -X, a full group is held back until another row arrives. It may be the last, which is spread over the slots.
	maySpread := n > 1 && o.spreadsOverSlots
	if len(g.rows) == n && !maySpread {
		return g.flush(n)
	}
	return true
}

// end emits the last rows. -m and -X spread them over the slots.
func (g *grouper) end() {
	size := len(g.rows)
	if g.inv.opts.spreadsOverSlots {
		size = (size + g.inv.slots - 1) / g.inv.slots
	}
	g.flush(max(size, 1))
}

// flush emits the rows as jobs of the given size.
func (g *grouper) flush(size int) bool {
	rows := g.rows
	g.rows = nil
	for part := range slices.Chunk(rows, size) {
		if !g.emit(part) {
			return false
		}
	}
	return true
}
