package sim

import (
	"crypto/sha512"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"workmanager/jobs"
)

// kinds is a world of jobs of kinds, whose contents travel beside the rows: slower, in any
// order, and not always. It has two nodes as the other world has, and only such jobs.
type kinds struct {
	cfg       Config
	rng       *rand.Rand
	t         int64 // microseconds since base
	step      int
	nodes     [2]*keeper
	link      [2]bool // what node i sends arrives
	net       []letter
	sent      int
	made      int
	jobs      []*kindJob
	calm      float64
	slow      bool // contents are
	few       bool // jobs, which mostly fail and are retried: their versions overtake each other
	retention time.Duration
	floor     time.Time // the highest that was agreed
	uploading *kindJob  // whose contents a client holds
	cursor    string    // of the client that reads results
	stats     Stats
	trace     uint64
}

// kindJob is what the world knows of a job.
type kindJob struct {
	id      jobs.ID
	order   jobs.Order
	parts   [][]byte // of what it is sent with
	own     [][]byte // its two right outputs, and the parts that no other job has
	ticket  string   // of its latest lease
	attempt int      // of that

	seen      bool      // its result was read
	purged    bool      // at some node
	ended     time.Time // the earliest retention date of its ended rows
	accepted  bool      // a client was told that it is kept
	both      jobs.Job  // the furthest state that a client was told to be on both disks
	told      bool      // there was such an answer
	erased    bool      // a client was told that it is purged on both
	excusable bool      // a disk is gone that had it alone
	known     bool      // and the other has heard of it
}

const poolContents = 24 // shared by all jobs

func runKinds(c Config) (out Outcome, err error) {
	w := &kinds{cfg: c, rng: rand.New(rand.NewPCG(c.Seed, 0xc0)), link: [2]bool{true, true}, trace: 14695981039346656037}
	w.calm, w.slow = []float64{0.1, 0.2, 0.5, 1}[w.rng.IntN(4)], w.rng.IntN(3) == 0
	w.few = w.chance(0.4)
	w.retention = []time.Duration{2 * time.Second, time.Hour, time.Hour}[w.rng.IntN(3)]
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *Violation:
			out.Violation = r
		case machineError:
			err = r.error
		default:
			panic(fmt.Sprintf("seed %d, step %d: %v", c.Seed, w.step, r))
		}
		for _, n := range w.nodes {
			if n != nil {
				n.on.drop()
			}
		}
		out.Seed, out.Trace, out.Stats = c.Seed, w.trace, w.stats
		out.Runs, out.Steps = 1, w.step
	}()
	for i := range w.nodes {
		w.nodes[i] = &keeper{w: w, i: i, name: string(rune('a' + i)), on: w.newDisk()}
		w.nodes[i].start()
	}
	w.live()
	w.rest()
	return out, nil
}

func (w *kinds) newDisk() kindDisk {
	if w.cfg.SQLite {
		return newFileKinds(w.cfg.Dir)
	}
	return memKinds{newDisk()}
}

func (w *kinds) chance(p float64) bool { return w.rng.Float64() < p }

func (w *kinds) violate(invariant string, j *kindJob, format string, args ...any) {
	v := &Violation{Seed: w.cfg.Seed, Step: w.step, Invariant: invariant, Detail: fmt.Sprintf(format, args...)}
	if j != nil {
		v.Job = j.id.String()
	}
	panic(v)
}

func (w *kinds) tracef(format string, args ...any) {
	if w.cfg.Trace != nil {
		fmt.Fprintf(w.cfg.Trace, "%d %.2fs "+format+"\n", append([]any{w.step, float64(w.t) / 1e6}, args...)...)
	}
}

func (w *kinds) hash(x uint64) { w.trace = (w.trace ^ x) * 1099511628211 }

func (w *kinds) id(kind byte) jobs.ID {
	w.made++
	id := jobs.ID{0: kind, 6: 0x70, 8: 0x80}
	binary.BigEndian.PutUint32(id[12:], uint32(w.made))
	return id
}

func (w *kinds) index(id jobs.ID) int { return int(binary.BigEndian.Uint32(id[12:])) - 1<<20 }

func (w *kinds) job(id jobs.ID) *kindJob { return w.jobs[w.index(id)] }

func (w *kinds) live() {
	steps := w.cfg.Steps
	submits, gives, changes, retries := 12.0, 12.0, 6.0, 4.0
	if w.few {
		submits, gives, changes, retries = 2, 1, 12, 16
	}
	ops := []struct {
		weight float64
		do     func(*keeper)
	}{
		{submits, w.submit}, {gives, w.give}, {changes, w.change}, {40, w.follow}, {25, w.fetch},
		{5, w.work}, {retries, w.retry}, {3, w.read}, {4, w.look}, {2, w.gossip}, {5, w.retain}, {0.3, w.older}, {0.4, w.rot},
		{3 * w.calm, w.toggle}, {3 * w.calm, w.crash}, {6, w.restart}, {2, w.save}, {0.5 + 0.5*w.calm, w.damage},
	}
	total := 0.0
	for _, o := range ops {
		total += o.weight
	}
	for w.step = 0; w.step < steps; w.step++ {
		w.tick(stepMicros/2 + w.rng.Int64N(stepMicros))
		x, k := w.rng.Float64()*total, 0
		for x >= ops[k].weight && k < len(ops)-1 {
			x -= ops[k].weight
			k++
		}
		n := w.nodes[w.rng.IntN(2)]
		if n.up && w.chance(0.03*w.calm) {
			n.crashIn = 1 + w.rng.IntN(4)
		}
		n.call(func() { ops[k].do(n) })
	}
}

// tick lets time pass and what is due happen.
func (w *kinds) tick(us int64) {
	w.t += us
	for i := 0; i < len(w.net); {
		m := w.net[i]
		if m.due > w.t {
			i++
			continue
		}
		w.net = slices.Delete(w.net, i, i+1)
		w.arrive(&m)
		i = 0
	}
	for _, n := range w.nodes {
		if n.up {
			n.eng.Step()
			n.answers()
			if !n.whole && n.eng.Whole() {
				n.whole = true
				w.checkWhole(n)
			}
		}
	}
}

// content returns the k-th content of this world.
func (w *kinds) content(k int) []byte {
	size := 4 + k%5
	if w.cfg.SQLite {
		size += k % 5 * 2100 // some are in the database, some in files
	}
	b := make([]byte, size)
	binary.LittleEndian.PutUint32(b, uint32(k))
	return b
}

func contentOf(b []byte) jobs.Content {
	return jobs.Content{Sum: sha512.Sum512(b), Size: int64(len(b))}
}
