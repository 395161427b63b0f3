package sim

import (
	"bytes"
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// kinds is a world of jobs of kinds, whose contents travel beside the rows: slower, in any
// order, and not always. It has two nodes as the other world has, and only such jobs.
type kinds struct {
	cfg   Config
	rng   *rand.Rand
	t     int64 // microseconds since base
	step  int
	nodes [2]*keeper
	link  [2]bool // what node i sends arrives
	net   []letter
	sent  int
	made  int
	jobs  []*kindJob
	calm  float64
	slow  bool // contents are
	stats Stats
	trace uint64
}

// keeper is one of its nodes.
type keeper struct {
	w      *kinds
	i      int
	name   string
	on     kindDisk
	backup kindDisk             // nil: none was taken
	shadow map[jobs.ID]jobs.Row // in effect on its disk, as its last commit told

	up      bool
	starts  int
	rows    kindStore
	eng     *peersync.Engine
	asked   int   // number of the request it waits for, 0: none
	askedAt int64 // when it was sent
	crashIn int   // places where the process may be killed until it is; 0: never
	hurt    int   // damages to its disk
	whole   bool  // since the last it has read all of its peer, and has all contents
	waits   []*kindWait
}

// letter is a message on its way.
type letter struct {
	due    int64
	to     *keeper
	starts int // of the asker, when it asked
	number int
	asked  int64
	req    *peersync.Request
	reply  *peersync.Reply
	want   *jobs.Want
	offer  *jobs.Offer
	body   []byte // of the offer, nil if it has none
}

// kindJob is what the world knows of a job.
type kindJob struct {
	id    jobs.ID
	order jobs.Order
	parts [][]byte // of what it is sent with

	accepted  bool      // a client was told that it is kept
	both      jobs.Rank // the highest rank that a client was told to be on both disks
	told      bool      // there was such an answer
	erased    bool      // a client was told that it is purged on both
	excusable bool      // a disk is gone that had it alone
	known     bool      // and the other has heard of it
}

// kindWait is a write whose client waits for its answer.
type kindWait struct {
	w     *peersync.Wait
	j     *kindJob
	rank  jobs.Rank
	purge bool
	hurt  int // damages to any disk when it began
	until int64
}

const poolContents = 24 // shared by all jobs

func runKinds(c Config) (out Outcome, err error) {
	w := &kinds{cfg: c, rng: rand.New(rand.NewPCG(c.Seed, 0xc0)), link: [2]bool{true, true}, trace: 14695981039346656037}
	w.calm, w.slow = []float64{0.2, 0.5, 1, 1}[w.rng.IntN(4)], w.rng.IntN(3) == 0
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

func (n *keeper) peer() *keeper  { return n.w.nodes[1-n.i] }
func (n *keeper) now() time.Time { return base.Add(time.Duration(n.w.t) * time.Microsecond) }
func (n *keeper) String() string { return "node " + n.name }

// killedKeeper is what a node's process ends with.
type killedKeeper struct{ *keeper }

func (n *keeper) start() {
	n.starts++
	n.shadow, n.rows = map[jobs.ID]jobs.Row{}, nil
	n.rows = n.on.open(n)
	n.dump(func(r *jobs.Row) { n.shadow[r.Job.ID] = *r })
	n.eng = peersync.New(peersync.Config{Node: n.name, Cluster: "sim", Join: []string{"peer"}, Retention: time.Hour, Now: n.now}, n.rows, host{})
	n.up, n.crashIn = true, 0
}

func (n *keeper) stamped(changed []jobs.Changed) {
	if n.eng != nil {
		n.eng.Stamped(changed)
	}
}

// dump calls f with every row in effect.
func (n *keeper) dump(f func(r *jobs.Row)) {
	q := jobs.FeedQuery{Rows: 1 << 20, Bytes: 1 << 30}
	for {
		c, err := n.rows.Feed(ctx, q)
		if err != nil {
			panic(machineError{err})
		}
		for i := range c.Rows {
			f(&c.Rows[i])
		}
		if q.Cursor = c.Next; !c.More {
			return
		}
	}
}

// row returns the row in effect on its disk, nil if there is none.
func (n *keeper) row(id jobs.ID) *jobs.Row {
	if r, ok := n.shadow[id]; ok {
		return &r
	}
	return nil
}

// committed checks a row when it takes effect: what it names is here.
func (n *keeper) committed(changed []jobs.Changed) {
	for i := range changed {
		n.shadow[changed[i].Job.ID] = changed[i].Row
	}
	if n.rows == nil {
		return // it starts
	}
	for i := range changed {
		r := &changed[i].Row
		if n.shadow[r.Job.ID].LSeq != r.LSeq {
			continue // it changed again in the same commit
		}
		for _, c := range r.Contents() {
			if !n.rows.has(c) && !jobs.Broken(jobs.RuleFileThenRow) {
				n.w.violate("content", n.w.job(r.Job.ID), "%v has it %v, and not the content %s", n, r.Job.Rank, c.Sum.String()[:8])
			}
		}
		n.w.hash(uint64(r.LSeq)<<8 ^ uint64(n.i)<<4 ^ uint64(r.Job.Rank))
		n.w.tracef("%v: job %d is %v missing %v at %d", n, n.w.index(r.Job.ID), r.Job.Rank, r.Job.Missing, r.LSeq)
	}
	n.eng.Committed(changed)
}

func (w *kinds) index(id jobs.ID) int { return int(binary.BigEndian.Uint32(id[12:])) - 1<<20 }

func (w *kinds) job(id jobs.ID) *kindJob { return w.jobs[w.index(id)] }

// mayCrash is a place where the process may be killed.
func (n *keeper) mayCrash() {
	if n.crashIn > 0 {
		if n.crashIn--; n.crashIn == 0 {
			panic(killedKeeper{n})
		}
	}
}

func (n *keeper) kill() {
	n.on.kill()
	n.up, n.eng, n.asked, n.waits, n.crashIn = false, nil, 0, nil, 0
}

// call runs what may end the node's process.
func (n *keeper) call(f func()) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case killedKeeper:
			n.w.stats.Faults[faultCrashInside]++
			n.w.tracef("%v crashes inside", r.keeper)
			r.kill()
		default:
			panic(r)
		}
	}()
	f()
}

func (w *kinds) live() {
	steps := w.cfg.Steps
	ops := []struct {
		weight float64
		do     func(*keeper)
	}{
		{12, w.submit}, {12, w.give}, {6, w.change}, {40, w.follow}, {25, w.fetch},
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
			n.whole = n.whole || n.eng.Whole()
		}
	}
}

// content returns the k-th content of this world.
func (w *kinds) content(k int) []byte {
	b := make([]byte, 2+k%5*1500) // some are in the database, some in files
	b[0], b[1] = byte(k), byte(w.cfg.Seed)
	return b
}

func contentOf(b []byte) jobs.Content {
	return jobs.Content{Sum: sha512.Sum512(b), Size: int64(len(b))}
}

// submit is a client that sends a job, new or again.
func (w *kinds) submit(n *keeper) {
	if !n.up {
		return
	}
	var j *kindJob
	if len(w.jobs) > 0 && w.chance(0.25) {
		j = w.jobs[w.rng.IntN(len(w.jobs))]
	} else {
		j = &kindJob{id: jobs.ID{0: 1, 6: 0x80, 8: 0x80}}
		binary.BigEndian.PutUint32(j.id[12:], uint32(len(w.jobs)+1<<20))
		for range w.rng.IntN(4) {
			j.parts = append(j.parts, w.content(w.rng.IntN(poolContents)))
		}
		j.order = jobs.Order{ID: j.id, Action: jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(fmt.Sprint(len(w.jobs)))}}}
		w.jobs = append(w.jobs, j)
	}
	o, starts := j.order, n.starts
	o.Files = nil
	var held []jobs.Upload
	defer func() {
		for _, u := range held {
			u.Release()
		}
	}()
	for i, c := range j.parts {
		u, err := n.rows.keep(c)
		if err != nil {
			w.violate("submit", j, "%v: %v", n, err)
		}
		held = append(held, u)
		if i == 0 {
			o.Input = u
		} else {
			o.Files = append(o.Files, jobs.OrderFile{Path: fmt.Sprint("f", i), Upload: u})
		}
		if w.chance(0.1) { // it is slow: other things happen
			w.tick(stepMicros)
			if !n.up || n.starts != starts {
				return
			}
		}
	}
	w.stats.Enqueued++
	n.write(j, false, func() (jobs.Outcome, error) {
		out, err := n.rows.Submit(ctx, []jobs.Order{o})
		if err != nil {
			return jobs.Outcome{}, err
		}
		if out[0].Err == nil {
			j.accepted, j.excusable = true, false
		}
		return out[0], nil
	})
}

// write makes a client's write and enters its wait before the commit, as the node does.
func (n *keeper) write(j *kindJob, purge bool, commit func() (jobs.Outcome, error)) {
	w := n.w
	p := &kindWait{w: n.eng.Expect([]jobs.ID{j.id}), j: j, purge: purge, hurt: w.damages(), until: w.t + 2_000_000}
	out, err := commit()
	if err != nil {
		w.violate("write", j, "%v: %v", n, err)
	}
	switch {
	case out.Err != nil, out.Job.Missing: // which promises nothing
		n.eng.Drop(p.w, 0)
		return
	case out.Existed:
		n.eng.Stands(p.w, 0, out.LSeq)
	}
	p.rank = out.Job.Rank
	n.waits = append(n.waits, p)
}

// answers tells the clients whose waits are decided.
func (n *keeper) answers() {
	w := n.w
	kept := n.waits[:0]
	for _, p := range n.waits {
		if _, decided := n.eng.Confirmed(p.w); !decided && w.t < p.until {
			kept = append(kept, p)
			continue
		}
		if said := n.eng.GiveUp(p.w, jobs.AckDefault); !said[0].Both {
			w.stats.Local++
			continue
		}
		w.stats.Both++
		w.confirmed(n, p)
	}
	clear(n.waits[len(kept):])
	n.waits = kept
}

// confirmed is told of an answer "both": the peer has the job, at that rank or above, and what
// it names.
func (w *kinds) confirmed(n *keeper, p *kindWait) {
	if p.hurt != w.damages() {
		return // what was confirmed may be lost since
	}
	w.tracef("%v: job %d is on both as %v", n, w.index(p.j.id), p.rank)
	r := n.peer().row(p.j.id)
	switch {
	case r == nil:
		w.violate("both", p.j, "%v answers both, and it is not in effect at %v", n, n.peer())
	case r.Job.Purged:
	case r.Job.Rank < p.rank || r.Job.Missing:
		w.violate("both", p.j, "%v answers both for %v, and at %v it is %v, missing %v", n, p.rank, n.peer(), r.Job.Rank, r.Job.Missing)
	}
	if p.purge {
		p.j.erased = true
	}
	p.j.both, p.j.told = max(p.j.both, p.rank), true
}

func (w *kinds) damages() int { return w.nodes[0].hurt + w.nodes[1].hurt }

// pick returns a row that is in effect at a node, nil if chance finds none.
func (w *kinds) pick(n *keeper, open bool) *jobs.Row {
	for range 12 {
		if len(w.jobs) == 0 {
			return nil
		}
		k := w.rng.IntN(len(w.jobs))
		if w.chance(0.6) {
			k = max(len(w.jobs)-1-w.rng.IntN(20), 0)
		}
		if r := n.row(w.jobs[k].id); r != nil && (!open || r.Job.Rank == jobs.Open) {
			return r
		}
	}
	return nil
}

// give is a worker with an output. There are two that are right.
func (w *kinds) give(n *keeper) {
	if !n.up {
		return
	}
	r := w.pick(n, true)
	if r == nil {
		return
	}
	j := w.job(r.Job.ID)
	u, err := n.rows.keep(w.content(poolContents + 2*w.index(j.id) + w.rng.IntN(2)))
	if err != nil {
		w.violate("give", j, "%v: %v", n, err)
	}
	defer u.Release()
	w.stats.Ended++
	n.write(j, false, func() (jobs.Outcome, error) { return n.rows.give(j.id, u) })
}

// change is a client that cancels or erases a job, a worker that fails, or an output that expires.
func (w *kinds) change(n *keeper) {
	if !n.up {
		return
	}
	r := w.pick(n, w.chance(0.5))
	if r == nil {
		return
	}
	j := w.job(r.Job.ID)
	apply, purge := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) }, false
	switch w.rng.IntN(4) {
	case 3:
		apply = func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j.Expire() }
	case 0:
		apply = func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	case 1:
		apply, purge = func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }, true
		w.stats.Purged++
	}
	n.write(j, purge, func() (jobs.Outcome, error) {
		e, err := n.rows.Record(ctx, []store.Fact{{ID: j.id, Apply: apply}})
		if err != nil {
			return jobs.Outcome{}, err
		}
		return jobs.Outcome{Job: e[0].Job, LSeq: e[0].LSeq, Existed: !e[0].Changed}, nil
	})
}

// send puts a message on its way.
func (w *kinds) send(m letter) {
	if w.chance(0.04 * w.calm) {
		w.stats.Faults[faultDropped]++
		return
	}
	if w.chance(0.04 * w.calm) {
		w.stats.Faults[faultDuplicated]++
		again := m
		again.due = w.t + 1 + w.rng.Int64N(2_000_000)
		w.net = append(w.net, again)
	}
	if late := m.want != nil && w.slow; late || w.chance(0.2*w.calm) {
		w.stats.Faults[faultDelayed]++
		most := int64(400_000)
		if late {
			most = 2_000_000
		}
		m.due = w.t + 1 + w.rng.Int64N(most)
		w.net = append(w.net, m)
		return
	}
	w.arrive(&m)
}

func (w *kinds) number() int { w.sent++; return w.sent }

// follow is a round of a node's follower.
func (w *kinds) follow(n *keeper) {
	if !n.up || n.asked > 0 && w.t-n.askedAt < 1_000_000 {
		return
	}
	req := n.eng.Ask()
	req.Rows = 1 + w.rng.IntN(12)
	m := letter{to: n.peer(), starts: n.starts, number: w.number(), asked: w.t, req: &req}
	n.asked, n.askedAt = m.number, w.t
	w.send(m)
}

// fetch asks the peer for a content.
func (w *kinds) fetch(n *keeper) {
	if !n.up {
		return
	}
	wants, err := n.rows.Wants(ctx, 4)
	if err != nil || len(wants) == 0 {
		return
	}
	want := wants[w.rng.IntN(len(wants))]
	w.send(letter{to: n.peer(), starts: n.starts, number: w.number(), asked: w.t, want: &want})
}

// arrive is the end of a message's way.
func (w *kinds) arrive(m *letter) {
	n := m.to
	if !w.link[1-n.i] || !n.up {
		return
	}
	n.call(func() {
		switch {
		case m.reply != nil:
			w.replied(n, m)
		case m.offer != nil:
			if n.starts == m.starts {
				offer := *m.offer
				if m.body != nil {
					offer.Body = io.NopCloser(bytes.NewReader(m.body))
				}
				changed, err := n.rows.Got(ctx, *m.want, offer)
				if err != nil {
					w.violate("fetch", w.job(m.want.ID), "%v: %v", n, err)
				}
				n.eng.TellEffects(changed)
			}
		case m.want != nil:
			offer, err := n.rows.Offer(ctx, *m.want)
			if err != nil {
				w.violate("fetch", w.job(m.want.ID), "%v: %v", n, err)
			}
			if r := n.row(m.want.ID); offer == (jobs.Offer{}) && r != nil {
				w.violate("known", w.job(m.want.ID), "%v says that it has no such job, and it is %v there", n, r.Job.Rank)
			}
			answer := letter{to: n.peer(), starts: m.starts, number: m.number, asked: m.asked, want: m.want, offer: &offer}
			if offer.Body != nil {
				b, err := io.ReadAll(offer.Body)
				if err = errors.Join(err, offer.Body.Close()); err != nil {
					panic(machineError{err})
				}
				answer.body, offer.Body = append([]byte{}, b...), nil
			}
			w.send(answer)
		default:
			for _, f := range m.req.Effects {
				w.tracef("%v is told that job %d is in effect as %v", n, w.index(f.ID), f.Rank)
			}
			reply, err := n.eng.Answer(ctx, *m.req)
			if err != nil {
				w.violate("follow", nil, "%v refuses its peer: %v", n, err)
			}
			n.answers()
			w.send(letter{to: n.peer(), starts: m.starts, number: m.number, asked: m.asked, req: m.req, reply: &reply})
		}
	})
}

func (w *kinds) replied(n *keeper, m *letter) {
	for i := range m.reply.Rows {
		r := &m.reply.Rows[i]
		w.tracef("%v gets job %d %v at %d, %d contents", n, w.index(r.Job.ID), r.Job.Rank, r.LSeq, len(r.Contents()))
	}
	if n.starts != m.starts {
		return
	}
	if n.asked == m.number {
		n.asked = 0
	} else if w.t-m.asked > tooLate {
		return
	}
	if err := n.eng.Take(ctx, *m.req, *m.reply); err != nil {
		w.violate("follow", nil, "%v does not take a reply: %v", n, err)
	}
	w.stats.Rows += len(m.reply.Rows)
}

func (w *kinds) toggle(n *keeper) {
	switch {
	case w.link != [2]bool{true, true}:
		w.link = [2]bool{true, true}
	case w.rng.IntN(3) > 0:
	case w.rng.IntN(3) == 0:
		w.link[n.i] = false
		w.stats.Faults[faultOneWay]++
	default:
		w.link = [2]bool{}
		w.stats.Faults[faultCut]++
	}
	w.tracef("links %v", w.link)
}

func (w *kinds) crash(n *keeper) {
	if n.up {
		w.stats.Faults[faultCrash]++
		w.tracef("%v crashes", n)
		n.kill()
	}
}

// restart starts a node that is down. After a crash nothing is missing: no row without its
// contents, and no job that was accepted.
func (w *kinds) restart(n *keeper) {
	if n.up {
		n = n.peer()
	}
	if n.up {
		return
	}
	w.tracef("%v starts", n)
	was := n.shadow
	n.start()
	for id := range was {
		if n.row(id) == nil {
			w.violate("crash", w.job(id), "%v has lost it by a crash, or its contents", n)
		}
	}
}

func (w *kinds) save(n *keeper) {
	if n.up {
		if n.backup != nil {
			n.backup.drop()
		}
		n.backup = n.on.copy()
	}
}

// damage takes a node's disk, or puts an older one in its place. Both have to be whole since
// the last damage: else what is on both disks may be on one.
func (w *kinds) damage(n *keeper) {
	p := n.peer()
	if !n.whole || !p.whole {
		return
	}
	if n.up {
		n.kill()
	}
	n.hurt, n.whole = n.hurt+1, false
	for _, j := range w.jobs {
		r := p.row(j.id)
		heard := r != nil || p.rows.Parked(j.id)
		j.known = j.known && heard
		if n.row(j.id) != nil && (r == nil || r.Job.Missing) {
			if j.told {
				w.violate("loss", j, "was answered as both, and is gone with the disk of %v", n)
			}
			j.excusable, j.known = true, heard
		}
	}
	if n.backup != nil && w.rng.IntN(2) == 0 {
		w.tracef("%v is restored", n)
		w.stats.Faults[faultRestored]++
		n.on.drop()
		n.on, n.backup = n.backup, nil
		if w.chance(0.5) { // not all files were in it
			for _, j := range w.jobs {
				for _, c := range j.parts {
					if w.chance(0.1) {
						n.on.lose(contentOf(c))
					}
				}
			}
		}
	} else {
		w.tracef("%v is wiped", n)
		w.stats.Faults[faultWiped]++
		n.on.drop()
		n.on = w.newDisk()
	}
	n.start()
	if w.chance(0.5) {
		n.kill()
	}
}

// rest heals everything, lets both nodes read each other and compares them.
func (w *kinds) rest() {
	w.tracef("rest")
	w.link, w.calm, w.slow = [2]bool{true, true}, 0, false
	for _, n := range w.nodes {
		n.crashIn = 0
		if !n.up {
			n.start()
		}
	}
	for quiet, round := 0, 0; quiet < 4; round++ {
		if round == 500 {
			w.violate("rest", nil, "the nodes do not come to rest; versions are parked: %v, %v", w.nodes[0].rows.Parking().Any(), w.nodes[1].rows.Parking().Any())
		}
		heads := [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()}
		at := [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor}
		w.tick(1_100_000)
		busy := len(w.net) > 0
		for _, n := range w.nodes {
			n.asked = 0
			w.follow(n)
			wants, err := n.rows.Wants(ctx, 100)
			if err != nil {
				panic(machineError{err})
			}
			for _, want := range wants {
				busy = true
				w.send(letter{to: n.peer(), starts: n.starts, want: &want})
			}
		}
		if quiet++; busy || heads != [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()} ||
			at != [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor} {
			quiet = 0
		}
	}
	a, b := w.nodes[0], w.nodes[1]
	for _, j := range w.jobs {
		x, y := a.row(j.id), b.row(j.id)
		switch {
		case (x == nil) != (y == nil):
			w.violate("rest", j, "is at one node only: %v, %v", x != nil, y != nil)
		case x == nil:
			if j.accepted && (!j.excusable || j.known) {
				w.violate("kept", j, "was accepted, and is at neither node; on one disk only: %v", j.excusable)
			}
			continue
		case !x.Job.Equal(y.Job):
			w.violate("rest", j, "after rest\na %+v\nb %+v", x.Job, y.Job)
		}
		if a := jobs.Receive(x, *y, time.Time{}); a.Changed {
			w.violate("rest", j, "the briefs differ: %+v and %+v", x.Brief, y.Brief)
		}
		if x.Job.Missing && (j.told || !j.excusable) {
			w.violate("kept", j, "is missing its input; answered as both: %v", j.told)
		}
		if j.told && !x.Job.Purged && x.Job.Rank < j.both {
			w.violate("kept", j, "was %v on both, and is %v", j.both, x.Job.Rank)
		}
		if j.erased && !x.Job.Purged {
			w.violate("purge", j, "was purged on both, and is back")
		}
	}
	for _, n := range w.nodes {
		named := map[jobs.Value]int64{}
		n.dump(func(r *jobs.Row) {
			if at := n.row(r.Job.ID); at == nil || at.LSeq != r.LSeq {
				w.violate("rest", w.job(r.Job.ID), "%v has it at %d, its commits told another", n, r.LSeq)
			}
			if r.Job.Rank == jobs.Failed && n.rows.spares() {
				for _, p := range w.job(r.Job.ID).parts {
					named[contentOf(p).Sum] = int64(len(p))
				}
			}
			for _, c := range r.Contents() {
				named[c.Sum] = c.Size
				if !n.rows.has(c) {
					w.violate("content", w.job(r.Job.ID), "%v has it %v, and not its content", n, r.Job.Rank)
				}
			}
		})
		if left := n.rows.left(named); left != 0 {
			w.violate("left", nil, "%v keeps %d contents that no job names", n, left)
		}
		if n.rows.Parking().Any() {
			w.violate("rest", nil, "%v has versions parked for ever", n)
		}

	}
}
