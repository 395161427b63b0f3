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

// programWorld simulates two nodes with program jobs, under random faults. Blobs are transferred separately from
// rows: more slowly, in any order and unreliably. "Acknowledged as both" means reported to the client as durable
// on both nodes.
type programWorld struct {
	cfg         Config
	rng         *rand.Rand
	delayRNG    *rand.Rand // see programs_delays.go
	groupRNG    *rand.Rand // see programs_groups.go
	t           int64      // microseconds since base
	step        int
	nodes       [2]*programNode
	link        [2]bool    // whether messages from node i arrive
	net         []envelope // delayed messages
	lastMessage int
	lastID      int
	jobs        []*programJob
	faultRate   float64 // scales the probability of faults
	slowBlobs   bool    // blob transfers are always delayed
	fewJobs     bool    // use few jobs, which often fail and are retried, so that versions of one row arrive out of order
	retention   time.Duration
	floor       time.Time   // the latest agreed retention floor: jobs ended earlier are dropped
	uploading   *programJob // the job whose blobs a client is uploading
	cursor      string      // the cursor of the client that reads results
	endedCursor string      // the cursor of the client that reads the ended jobs
	stats       Stats
	trace       uint64 // FNV hash of the committed rows, to compare runs of one seed
}

// programJob records what clients were told about a job, for comparison with the nodes.
type programJob struct {
	id       jobs.ID
	spec     jobs.TaskSpec
	inputs   [][]byte       // input and attachments
	unique   [][]byte       // blobs unique to this job: two valid outputs and one input
	ticket   string         // the token of the latest lease
	attempt  int            // the attempt number of the latest lease
	retries  uint32         // the highest count of manual retries at either node
	delay    requestedDelay // the latest delay that a worker requested
	seenEnds []jobs.Job     // the job's states as read from the feed of ended jobs

	seen           bool      // a client has read the result
	purged         bool      // the job was purged at either node
	ended          time.Time // the earliest Job.Key (the time from which retention counts) of the job's ended rows
	accepted       bool      // a submission was acknowledged
	ackedState     jobs.Job  // the most advanced state acknowledged as both
	isAcked        bool      // ackedState is set
	isPurgeAcked   bool      // a purge was acknowledged as both
	mayBeLost      bool      // the disk with the only copy was lost
	survivorHasRow bool      // the surviving node had the job's row, in effect or parked
}

const sharedBlobs = 24 // number of blobs that jobs share

func runPrograms(c Config) (out Outcome, err error) {
	w := &programWorld{cfg: c, rng: rand.New(rand.NewPCG(c.Seed, 0xc0)), link: [2]bool{true, true}, trace: 14695981039346656037}
	w.faultRate, w.slowBlobs = []float64{0.1, 0.2, 0.5, 1}[w.rng.IntN(4)], w.rng.IntN(3) == 0
	w.delayRNG = rand.New(rand.NewPCG(c.Seed, 0xde))
	w.groupRNG = rand.New(rand.NewPCG(c.Seed, 0x96))
	w.fewJobs = w.chance(0.4)
	w.retention = []time.Duration{2 * time.Second, time.Hour, time.Hour}[w.rng.IntN(3)]

	defer func() {
		switch r := recover().(type) {
		case nil:
		case *Violation:
			out.Violation = r
		case hostError:
			err = r.error
		default:
			panic(fmt.Sprintf("seed %d, step %d: %v", c.Seed, w.step, r))
		}

		for _, n := range w.nodes {
			if n != nil {
				n.disk.drop()
			}
		}
		out.Seed, out.Trace, out.Stats = c.Seed, w.trace, w.stats
		out.Runs, out.Steps = 1, w.step
	}()

	for i := range w.nodes {
		w.nodes[i] = &programNode{w: w, i: i, name: string(rune('a' + i)), disk: w.newDisk()}
		w.nodes[i].start()
	}

	w.runSteps()
	w.converge()
	return out, nil
}

func (w *programWorld) newDisk() programDisk {
	if w.cfg.SQLite {
		return newFileProgramDisk(w.cfg.Dir)
	}
	return memProgramDisk{newDisk()}
}

func (w *programWorld) chance(p float64) bool { return w.rng.Float64() < p }

func (w *programWorld) violate(invariant string, j *programJob, format string, args ...any) {
	v := &Violation{Seed: w.cfg.Seed, Step: w.step, Invariant: invariant, Detail: fmt.Sprintf(format, args...)}
	if j != nil {
		v.Job = j.id.String()
	}
	panic(v)
}

func (w *programWorld) tracef(format string, args ...any) {
	if w.cfg.Trace != nil {
		fmt.Fprintf(w.cfg.Trace, "%d %.2fs "+format+"\n", append([]any{w.step, float64(w.t) / 1e6}, args...)...)
	}
}

func (w *programWorld) hash(x uint64) { w.trace = (w.trace ^ x) * 1099511628211 }

func (w *programWorld) newID(kind byte) jobs.ID {
	w.lastID++
	id := jobs.ID{0: kind, 6: 0x70, 8: 0x80}
	binary.BigEndian.PutUint32(id[12:], uint32(w.lastID))
	return id
}

func (w *programWorld) index(id jobs.ID) int { return int(binary.BigEndian.Uint32(id[12:])) - 1<<20 }

func (w *programWorld) job(id jobs.ID) *programJob { return w.jobs[w.index(id)] }

func (w *programWorld) runSteps() {
	submits, completions, changes, retries := 12.0, 12.0, 6.0, 4.0
	if w.fewJobs {
		submits, completions, changes, retries = 2, 1, 12, 16
	}
	ops := []op[programNode]{
		{submits, w.submit}, {completions, w.complete}, {changes, w.change}, {40, w.requestFeed}, {25, w.fetchBlob},
		{5, w.stepWorker}, {retries, w.retry}, {3, w.readResults}, {4, w.checkListed}, {2, w.gossip}, {5, w.stepRetention}, {0.3, w.requestAsOldRelease}, {0.4, w.corruptFile},
		{3 * w.faultRate, w.toggleLinks}, {3 * w.faultRate, w.crash}, {6, w.restart}, {2, w.takeBackup}, {0.5 + 0.5*w.faultRate, w.replaceDisk},
	}

	for w.step = 0; w.step < w.cfg.Steps; w.step++ {
		w.tick(stepMicros/2 + w.rng.Int64N(stepMicros))
		k := pickOp(w.rng, ops)
		n := w.nodes[w.rng.IntN(2)]
		if n.up && w.chance(0.03*w.faultRate) {
			n.crashIn = 1 + w.rng.IntN(4)
		}
		n.call(func() { ops[k].do(n) })
		n.call(func() { w.stepDelays(n) })
	}
}

// tick advances time, delivers the due messages and steps the engines.
func (w *programWorld) tick(us int64) {
	w.t += us
	for i := 0; i < len(w.net); {
		m := w.net[i]
		if m.due > w.t {
			i++
			continue
		}
		w.net = slices.Delete(w.net, i, i+1)
		w.deliver(&m)
		i = 0
	}

	for _, n := range w.nodes {
		if n.up {
			n.eng.Step()
			n.ackWrites()
			if !n.isCaughtUp && n.eng.HasCaughtUp() {
				n.isCaughtUp = true
				w.checkCaughtUp(n)
			}
		}
	}
}

// blob returns the bytes of the k-th blob.
func (w *programWorld) blob(k int) []byte {
	size := 4 + k%5
	if w.cfg.SQLite {
		size += [...]int{0, 2100, 4200, 20_000, 33_000}[k%5] // small, medium and large blobs
	}
	b := make([]byte, size)
	binary.LittleEndian.PutUint32(b, uint32(k))
	return b
}

func blobOf(b []byte) jobs.Content {
	return jobs.Content{Sum: sha512.Sum512(b), Size: int64(len(b))}
}
