package ec2sim

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/ec2"
)

// Recommended returns the rule of a scheduler with the given drain time, MaxAlive workers and the default hourly limit.
func Recommended(drain time.Duration) Rule {
	cfg := ec2.DefaultConfig()
	cfg.Drain, cfg.Max = drain, MaxAlive
	return Scheduled(cfg)
}

// OldRule returns the rule of this program's predecessor, which runs on the given number of nodes, 1 or 2. Every five
// minutes, each node launches one worker per fixed number of queued jobs. The argument each is that number.
func OldRule(nodes int, each float64) Rule {
	return Rule{
		Name: fmt.Sprintf("old rule, %.0f jobs, nodes: %d", each, nodes), Tick: 300 / float64(nodes), First: 0.5, Idle: 450, Tail: 450, Poll: 45,
		decide: func(w *simulation) {
			q, busy := float64(w.queue.Len()), 0.0
			for _, m := range w.alive {
				if len(m.running) > 0 {
					busy++
				}
			}
			if q > 0 && q/each > busy {
				w.launch(max(1, int(q/each)))
			}
		},
	}
}

// QueueLength runs one worker per fixed number of jobs, like queue-length autoscalers.
func QueueLength(each int) Rule {
	return Rule{
		Name: fmt.Sprintf("queue length, %d jobs", each), Tick: 30, First: 0.5, Tail: 300,
		decide: func(w *simulation) {
			n := len(w.alive)
			want := (w.queue.Len() + w.running() + each - 1) / each

			limit := n
			// One scale-up step may add 4 workers or double their number, whichever is more. A decision may take two
			// steps, as if two scaling policies ran in a row.
			for range 2 {
				limit = max(limit+4, 2*limit)
			}

			w.history = append(slices.DeleteFunc(w.history, func(p pastDecision) bool { return w.now-p.at > 300 }), pastDecision{w.now, want})
			recentMax := slices.MaxFunc(w.history, func(a, b pastDecision) int { return cmp.Compare(a.want, b.want) }).want

			switch {
			case want > n:
				w.launch(min(want, limit) - n)
			case recentMax < n:
				for _, m := range slices.Clone(w.alive[recentMax:]) {
					w.terminate(m)
				}
			}
		},
	}
}

// Row is a rule with its results for each workload, and their geometric means. Cost is relative to the workload's Bound.
// Latency is relative to the mean duration of a job plus the shortest boot. Product is Cost times Latency.
type Row struct {
	Rule    string   `json:"rule"`
	Results []Result `json:"results"` // one result per workload, in the same order
	Cost    float64  `json:"cost"`
	Latency float64  `json:"latency"`
	Product float64  `json:"product"`
}

// Seeds are the seeds of the simulations that are averaged.
var Seeds = []int64{100, 101, 102}

// Table runs every rule on every workload, using the given number of threads.
func Table(loads []Workload, rules []Rule, threads int) []Row {
	type task struct{ rule, load, seed int }
	tasks := make(chan task)
	out := make([][][]Result, len(rules))
	for i := range out {
		out[i] = make([][]Result, len(loads))
		for j := range out[i] {
			out[i][j] = make([]Result, len(Seeds))
		}
	}

	var all sync.WaitGroup
	for range threads {
		all.Go(func() {
			for t := range tasks {
				out[t.rule][t.load][t.seed] = Run(loads[t.load], rules[t.rule], Seeds[t.seed])
			}
		})
	}

	for r := range rules {
		for l := range loads {
			for s := range Seeds {
				tasks <- task{r, l, s}
			}
		}
	}
	close(tasks)
	all.Wait()

	var rows []Row
	for r, rule := range rules {
		row := Row{Rule: rule.Name}
		for l, load := range loads {
			m, b := Mean(out[r][l]), load.Bound()
			row.Results = append(row.Results, m)
			row.Cost += math.Log(m.Dollars / b.Dollars)
			row.Latency += math.Log(m.Mean / (b.Mean + minBoot))
		}

		n := float64(len(loads))
		row.Cost, row.Latency = math.Exp(row.Cost/n), math.Exp(row.Latency/n)
		row.Product = row.Cost * row.Latency
		rows = append(rows, row)
	}

	return rows
}

// Print writes the bounds and the rows as a table.
func Print(out io.Writer, loads []Workload, rows []Row) {
	cell := func(r Result) string { return fmt.Sprintf("%.3g / %.0f / %.0f", r.Dollars, r.Mean, r.P95) }
	line := func(name string, cells []string, tail string) {
		fmt.Fprintf(out, "%-32s", name)
		for _, c := range cells {
			fmt.Fprintf(out, " %20s", c)
		}
		fmt.Fprintln(out, strings.TrimRight("  "+tail, " "))
	}

	var names, bounds []string
	for _, l := range loads {
		names, bounds = append(names, l.Name), append(bounds, cell(l.Bound()))
	}
	line("$ / mean s / p95 s", names, "  cost latency product")
	line("bounds, each for itself", bounds, "")

	for _, r := range rows {
		var cells []string
		for _, x := range r.Results {
			cells = append(cells, cell(x))
		}
		line(r.Rule, cells, fmt.Sprintf("x%5.2f  x%5.2f  %6.2f", r.Cost, r.Latency, r.Product))
	}
}
