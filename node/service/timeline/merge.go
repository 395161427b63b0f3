package timeline

import (
	"cmp"
	"slices"

	"workmanager/web/api"
)

// A grid has at most maxColumns columns, and at least minColumns unless there are too many hosts.
const minColumns, maxColumns = 24, 400

// bars returns at most q.Limit bars for the attempts that q selects. Each state is merged on its own, so a
// rare failure keeps its bar among any number of successes.
func (l *Layout) bars(q api.TimelineQuery) []api.TimelineBar {
	g := grid{from: q.From, to: l.axis.length, lanes: map[int]int{}}
	if q.To > 0 {
		g.to = min(q.To, g.to)
	}

	isSelected := make([]bool, len(l.hosts))
	for i, h := range l.hosts {
		if isSelected[i] = q.Host == "" || q.Host == h.Name; isSelected[i] {
			g.lanes[i] = len(h.Slots)
		}
	}

	var byState [numStates][]*item
	total := 0
	for i := range l.items {
		if it := &l.items[i]; it.start <= g.to && it.end >= g.from && isSelected[it.host] {
			byState[it.State], total = append(byState[it.State], it), total+1
		}
	}

	// A state may get only a quarter of limit. This minimum makes that enough for one bar on each host.
	limit := max(q.Limit, api.DefaultTimelineBars)
	bars := []api.TimelineBar{}
	for state, items := range slices.Backward(byState[:]) {
		budget := limit - len(bars)
		if State(state) != Completed && total > limit {
			budget = limit / 4
		}
		bars = append(bars, g.merge(items, budget)...)
	}

	slices.SortStableFunc(bars, func(a, b api.TimelineBar) int { return cmp.Compare(a.Start, b.Start) })
	return bars
}

// grid is the selected part of a layout.
type grid struct {
	from, to float64
	lanes    map[int]int // the number of lanes of each host
}

// rows returns how many rows the grid has if each row combines up to height lanes. A row never spans two hosts.
func (g *grid) rows(height int) (n int) {
	for _, lanes := range g.lanes {
		n += (lanes + height - 1) / height
	}
	return n
}

// merge returns at most budget bars. If there are more items, those that start in the same cell share a bar.
func (g *grid) merge(items []*item, budget int) []api.TimelineBar {
	if len(items) <= budget {
		return barsOf(items)
	}
	reserved := min(budget/8, budget-len(g.lanes)) // bars reserved for the longest attempts, which are not merged
	budget -= reserved
	height := 1
	for g.rows(height) > max(budget/minColumns, len(g.lanes)) {
		height += 1 + height/8
	}
	columns := min(budget/g.rows(height), maxColumns)
	width := max((g.to-g.from)/float64(columns), 1e-9)

	var long []*item
	for _, it := range items {
		if it.Secs > width {
			long = append(long, it)
		}
	}
	slices.SortStableFunc(long, longestFirst)
	long = long[:min(len(long), reserved)]
	isLong := map[*item]bool{}
	for _, it := range long {
		isLong[it] = true
	}

	var cells []*cell
	cellsByKey := map[[3]int]*cell{}
	for _, it := range items {
		if it.Secs > width && isLong[it] {
			continue
		}
		cellKey := [3]int{it.host, it.lane / height, min(int(max(it.start-g.from, 0)/width), columns-1)}
		c := cellsByKey[cellKey]
		if c == nil {
			c = &cell{longest: it, start: it.start, top: it.lane}
			cellsByKey[cellKey], cells = c, append(cells, c)
		}
		c.add(it)
	}
	bars := barsOf(long)
	for _, c := range cells {
		bars = append(bars, c.bar())
	}
	return bars
}

// cell is the attempts that share a bar.
type cell struct {
	longest          *item
	count            int
	start, end, busy float64 // busy is the sum of the attempts' lengths on the axis
	top, bottom      int     // the first and the last lane that the bar covers
}

func (c *cell) add(it *item) {
	if it.Secs > c.longest.Secs {
		c.longest = it
	}
	c.count++
	c.end, c.busy = max(c.end, it.end), c.busy+it.end-it.start
	c.top, c.bottom = min(c.top, it.lane), max(c.bottom, it.lane)
}

func (c *cell) bar() api.TimelineBar {
	b := c.longest.bar()
	if c.count > 1 {
		b.Count, b.Lane, b.Lanes, b.Start, b.End, b.Load = c.count, c.top, c.bottom-c.top+1, round(c.start), round(c.end), 1
		if area := (c.end - c.start) * float64(b.Lanes); c.busy < area {
			b.Load = round(c.busy / area)
		}
	}
	return b
}
