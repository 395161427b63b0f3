package jobstest

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"workmanager/jobs"
)

// retention is how long the random driver keeps rows that have ended.
const retention = time.Hour

// client reads the results feed, and may switch nodes at any time.
type client struct {
	pinned *node // the only node to call, nil for any
	cursor string
	seen   map[jobs.ID]int // how often each result was read
}

// driver makes random calls at two stores.
type driver struct {
	*fixture
	rng       *rand.Rand
	submitted []jobs.Job
	ambiguous map[jobs.ID]bool        // jobs that were given more than one input or value
	chunks    map[string][]jobs.Chunk // the chunks that each node has applied, to deliver again later
	copies    []gossipCopy
	backups   map[string][]Disk
	clients   []*client
	damaged   bool // a disk has been lost or restored
}

// gossipCopy is a row that a node has sent by gossip, outside its feed. It may arrive late, repeatedly or never.
type gossipCopy struct {
	from string
	boot jobs.ID
	row  jobs.Row
}

// Random makes random calls at two nodes that replicate from each other, with clients that read the results at either. If
// damage is true, disks are also lost or restored from backups. Whatever happens, the nodes must be equal once they have
// synchronized.
func Random(t *testing.T, newDisk func(t testing.TB) Disk, seed uint64, steps int, damage bool) {
	w := newFixture(t, func() Disk { return newDisk(t) })
	d := &driver{
		fixture: w, rng: rand.New(rand.NewPCG(seed, 77)), ambiguous: map[jobs.ID]bool{},
		chunks: map[string][]jobs.Chunk{}, backups: map[string][]Disk{},
	}
	for _, pinned := range []*node{w.a, w.b, nil, nil} {
		d.clients = append(d.clients, &client{pinned: pinned, seen: map[jobs.ID]int{}})
	}

	for i := range steps {
		d.step(damage)
		if t.Failed() {
			t.Fatalf("seed %d, step %d", seed, i)
		}
	}

	w.syncBoth()
	for range 2 { // drop the rows that ended below the most recently learned floor
		w.a.expire()
		w.b.expire()
		w.syncBoth()
	}
	w.checkEqual()

	for i, c := range d.clients {
		at := c.pinned
		if at == nil {
			at = d.randomNode()
		}
		d.readPages(c, at, 1000)
		for id, r := range at.rows() {
			if r.Job.Rank == jobs.Completed && !r.Job.Purged && c.seen[id] == 0 {
				t.Errorf("client %d, at last at %s: result %v was skipped", i, at.name, id)
			}
		}
	}

	if t.Failed() {
		t.Errorf("seed %d", seed)
	}
}

func (d *driver) randomNode() *node {
	if d.rng.IntN(2) == 0 {
		return d.a
	}
	return d.b
}

func (d *driver) peer(n *node) *node {
	if n == d.a {
		return d.b
	}
	return d.a
}

// randomJobID returns the ID of a random submitted job, or the zero ID if there is none.
func (d *driver) randomJobID() jobs.ID {
	if len(d.submitted) == 0 {
		return jobs.ID{}
	}
	if d.rng.IntN(2) == 0 { // one of the newest
		return d.submitted[len(d.submitted)-1-d.rng.IntN(min(12, len(d.submitted)))].ID
	}
	return d.submitted[d.rng.IntN(len(d.submitted))].ID
}

func (d *driver) step(damage bool) {
	ctx := context.Background()
	n := d.randomNode()
	peer := d.peer(n)
	d.now = d.now.Add(time.Duration(d.rng.IntN(3_000_000)) * time.Microsecond)
	if d.rng.IntN(60) == 0 {
		d.now = d.now.Add(retention / 3)
	}

	switch k := d.rng.IntN(100); {
	case k < 22:
		d.enqueue(n)
	case k < 42:
		d.recordRandomChanges(n)
	case k < 67:
		c, _ := n.pull(peer, 1+d.rng.IntN(12))
		d.chunks[n.name] = append(d.chunks[n.name], c)
	case k < 70:
		if late := d.chunks[n.name]; len(late) > 0 {
			n.applyChunk(late[d.rng.IntN(len(late))])
		}
	case k < 74:
		if r, found, err := n.Row(ctx, d.randomJobID()); found {
			d.copies = append(d.copies, gossipCopy{n.name, n.Boot(), r})
			n.must(err)
		}
	case k < 79:
		if len(d.copies) > 0 {
			c := d.copies[d.rng.IntN(len(d.copies))]
			if c.from == n.name {
				n = peer
			}
			had := n.Reading()
			_, _, err := n.ReceiveCopies(ctx, c.boot, []jobs.Row{c.row})
			if n.must(err); n.Reading() != had {
				n.errorf("a copy moved the reading from %+v to %+v", had, n.Reading())
			}
		}
	case k < 82:
		_, err := n.TakeOverJobs(ctx, []jobs.ID{d.randomJobID(), d.randomJobID()}, peer.name)
		n.must(err)
	case k < 84:
		_, err := n.GiveAway(ctx, []jobs.ID{d.randomJobID(), d.randomJobID()}, peer.name)
		n.must(err)
	case k < 87:
		d.raiseFloor()
	case k < 89:
		_, err := n.Refresh(ctx, d.now.Add(-retention/2), 1+d.rng.IntN(20))
		n.must(err)
		n.expire()
	case k < 91:
		n.restart()
	case k < 92:
		d.backups[n.name] = append(d.backups[n.name], n.disk.Copy())
	case k < 93 && damage:
		disk := d.newDisk()
		if b := d.backups[n.name]; len(b) > 0 && d.rng.IntN(3) > 0 {
			disk = b[d.rng.IntN(len(b))].Copy()
		}
		d.damaged = true
		n.replaceDisk(disk)
		n.setPeer(peer)
	default:
		c := d.clients[d.rng.IntN(len(d.clients))]
		if c.pinned != nil {
			n = c.pinned
		}
		d.readPages(c, n, 1)
	}
}

func (d *driver) enqueue(n *node) {
	batch := d.newJobs(1+d.rng.IntN(4), 100)
	for i := range batch {
		switch sub := &batch[i]; d.rng.IntN(8) {
		case 0, 1:
			sub.Iterations = 1
		case 2:
			sub.Rank, sub.Result = jobs.Completed, correctResult(*sub)
		case 3:
			sub.Priority = uint8(d.rng.IntN(10))
		case 5:
			sub.Keep = uint16(1 + d.rng.IntN(5))
		case 6:
			sub.ResumedFrom, sub.Checkpoint = 3, jobs.Progress{Done: 3, Value: jobs.Value{3, 7}}
		case 4: // resubmit an earlier job's ID, usually with the same input
			if len(d.submitted) > 0 {
				*sub = d.submitted[len(d.submitted)-1-d.rng.IntN(min(10, len(d.submitted)))]
				if d.rng.IntN(5) == 0 {
					sub.V1[1]++
					sub.Rank, sub.Result = jobs.Open, jobs.Value{}
					d.ambiguous[sub.ID] = true
				}
			}
		}
	}

	for i := range batch { // derive the owner from the ID, so that a resubmitted ID has the same owner
		batch[i].Owner = []string{"", "x", "y"}[batch[i].ID[15]%3]
	}

	_, err := n.Enqueue(context.Background(), batch)
	n.must(err)
	d.submitted = append(d.submitted, batch...)
}

// correctResult returns the result that this driver treats as correct.
func correctResult(j jobs.Job) jobs.Value {
	if j.Iterations == 1 {
		return j.V1
	}
	v := j.V1
	v[63] = 200
	return v
}

// correctCheckpoints returns n checkpoints that this driver treats as correct, starting at index from.
func correctCheckpoints(j jobs.Job, from, n int) (r jobs.Rungs) {
	for i := range n {
		v := j.V1
		v[62] = byte(from + i)
		r = r.Add(v)
	}
	return r
}

func (d *driver) recordRandomChanges(n *node) {
	facts := make([]Fact, 1+d.rng.IntN(5))
	for i := range facts {
		f := &facts[i]
		f.ID = d.randomJobID()
		switch k := d.rng.IntN(29); {
		case k >= 27:
			f.Apply = func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) { return j.Distrust() }
		case k >= 25:
			from := d.rng.IntN(3)
			f.Apply = func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) {
				return j.AddRungs(from, correctCheckpoints(j, from, 2))
			}
		case k == 24:
			if d.rng.IntN(4) == 0 { // simulate a worker that reports a different value
				wrong := jobs.Rungs("").Add(jobs.Value{byte(1 + d.rng.IntN(3)), 63: 202})
				f.Apply = func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) { return j.AddRungs(0, wrong) }
			} else {
				f.Apply = func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) {
					return j.AddRungs(0, correctCheckpoints(j, 0, 5))
				}
			}
		case k < 8:
			f.Apply = func(j jobs.Job, at func() time.Time) (jobs.Job, bool) { return j.Complete(correctResult(j), at()) }
		case k < 9:
			d.ambiguous[f.ID] = true
			f.Apply = complete(jobs.Value{byte(1 + d.rng.IntN(3)), 63: 201})
		case k < 14:
			f.Apply = checkpoint(uint64(2 + d.rng.IntN(90)))
		case k < 16:
			f.Apply = cancel
		case k < 17:
			f.Apply = purge
		case k < 19:
			f.Apply = func(j jobs.Job, at func() time.Time) (jobs.Job, bool) { return j.Fail("no", at()) }
		case k < 21:
			f.Apply = func(j jobs.Job, at func() time.Time) (jobs.Job, bool) { return j.Lose(at()) }
		default:
			f.Apply = markPulled
		}
	}

	_, err := n.Record(context.Background(), facts)
	n.must(err)
}

// raiseFloor attempts a round of raising the floor, as replication does.
func (d *driver) raiseFloor() {
	ctx := context.Background()
	a, b := d.a, d.b
	hasReadAll := func(n, peer *node, head jobs.LSeq) bool {
		r := n.Reading()
		return !r.Amnesia && !r.Cursor.Refilling() && r.Cursor.Boot == peer.Boot() && r.Cursor.At >= head
	}

	if d.rng.IntN(2) == 0 {
		b.pullAll(a, 10)
	}
	t, head, err := a.Promise(ctx, d.now.Add(-retention))
	a.must(err)
	if floor, _ := a.Floor(); !t.After(floor) || !hasReadAll(b, a, head) {
		return
	}

	t, head, err = b.Promise(ctx, t)
	b.must(err)
	if floor, _ := b.Floor(); !t.After(floor) {
		return
	}

	if d.rng.IntN(2) == 0 {
		a.pullAll(b, 10)
	}
	if !hasReadAll(a, b, head) {
		return
	}

	a.must(a.Raise(ctx, t))
	if d.rng.IntN(2) == 0 {
		a.expire()
	}
}

// readPages reads up to the given number of pages of results for client c from node n.
func (d *driver) readPages(c *client, n *node, pages int) {
	for range pages {
		page, err := n.Results(context.Background(), jobs.ResultsQuery{After: c.cursor, Limit: 1 + d.rng.IntN(9)})
		n.must(err)
		if page.Restarted && c.pinned != nil && !d.damaged {
			if floor, _ := n.Floor(); floor.IsZero() {
				n.errorf("a cursor of this node could not be placed")
			}
		}

		for _, r := range page.Results {
			if c.seen[r.ID]++; c.seen[r.ID] > 1 && c.pinned != nil && !d.damaged && !d.ambiguous[r.ID] {
				n.errorf("result %v was given out %d times to one who asked no other node", r.ID, c.seen[r.ID])
			}
		}

		c.cursor = page.Cursor
		if !page.More {
			return
		}
	}
}
