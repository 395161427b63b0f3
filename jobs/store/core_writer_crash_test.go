//go:build linux

package store_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// recording is a run as the disk saw it: every operation, and after how many of
// them each call was acknowledged, with all rows at that time.
type recording struct {
	ops   []diskOp
	acks  []int
	rows  []map[jobs.ID]jobs.Job // rows[i] after i acknowledged calls
	pulls []map[string]keyedPull // indexed like rows
	seeds uint64
}

// record runs a store on an empty directory, ends without closing it, and
// returns what reached the disk.
func record(t *testing.T, dsn string, seed uint64, steps int) *recording {
	t.Helper()
	dir := storetest.FastDir(t)
	rec := &recording{rows: []map[jobs.ID]jobs.Job{{}}, pulls: []map[string]keyedPull{{}}, seeds: seed}
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind != opOpen {
			op.data = append([]byte(nil), op.data...)
			rec.ops = append(rec.ops, op)
		}
		return 0, 0
	})
	d := newDriver(t, dir, onFault+"&_pragma=wal_autocheckpoint(25)"+dsn, seed)
	d.expires = true
	if err := d.open(); err != nil {
		t.Fatal(err)
	}
	for range steps {
		if err := d.step(); err != nil {
			t.Fatal(err)
		}
		rec.acks = append(rec.acks, len(rec.ops))
		rec.rows = append(rec.rows, maps.Clone(d.rows))
		rec.pulls = append(rec.pulls, maps.Clone(d.pulls))
	}
	crashed := *rec // Close continues to write, to rec
	mustClose(t, d.s)
	return &crashed
}

// crash writes the files as a power loss after the first n operations may leave
// them: synced data is there; of the rest nothing (lose), or each write at
// random whole, torn at a sector, or not at all, for each file by itself.
func (r *recording) crash(dir string, n int, lose bool, rng *rand.Rand) error {
	const sector = 512
	type file struct{ safe, now []byte }
	files := map[string]*file{"workmanager.db": {}} // made by the store itself, before SQLite
	pending := map[string][]diskOp{}
	put := func(b []byte, op diskOp, upto int) []byte {
		if op.kind == opTruncate {
			return append(b[:min(len(b), int(op.size))], make([]byte, max(0, int(op.size)-len(b)))...)
		}
		if need := int(op.off) + upto; need > len(b) {
			b = append(b, make([]byte, need-len(b))...)
		}
		copy(b[op.off:], op.data[:upto])
		return b
	}
	for _, op := range r.ops[:n] {
		f := files[op.file]
		if f == nil {
			f = &file{}
			files[op.file] = f
		}
		switch op.kind {
		case opWrite, opTruncate:
			f.now = put(f.now, op, len(op.data))
			pending[op.file] = append(pending[op.file], op)
		case opSync:
			f.safe = append(f.safe[:0], f.now...)
			pending[op.file] = nil
		case opDelete:
			delete(files, op.file)
			pending[op.file] = nil
		}
	}
	for name, f := range files {
		if !lose {
			for _, op := range pending[name] {
				switch rng.IntN(3) {
				case 0:
					f.safe = put(f.safe, op, len(op.data))
				case 1:
					if op.kind == opWrite {
						f.safe = put(f.safe, op, rng.IntN(len(op.data)/sector+1)*sector)
					}
				}
			}
		}
		if err := os.WriteFile(filepath.Join(dir, name), f.safe, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// verdict opens the store after a crash and returns an error text, "" if it is
// right: it must hold everything acknowledged after n operations, and besides
// at most all of the one call in progress.
func (r *recording) verdict(dir string, n int) string {
	acked := 0
	for acked < len(r.acks) && r.acks[acked] <= n {
		acked++
	}
	s, err := store.Open(context.Background(), dir, store.Options{Node: "it's a"})
	if err != nil {
		return fmt.Sprintf("does not open: %v", err)
	}
	defer s.Close()
	got := map[jobs.ID]jobs.Job{}
	for q := (jobs.ListQuery{Limit: 1000}); ; {
		page, next, more, err := s.JobTable.List(context.Background(), "", q)
		if err != nil {
			return fmt.Sprintf("cannot be read: %v", err)
		}
		for _, j := range page {
			got[j.Job.ID] = j.Job
		}
		if q.After = next; !more {
			break
		}
	}
	later := r.pulls[min(acked+1, len(r.acks))]
	for key, p := range r.pulls[acked] {
		if _, ok := later[key]; !ok {
			continue // the call in progress expires the key
		}
		if err := p.check(s, key); err != nil {
			return fmt.Sprintf("has lost the key of a pull: %v", err)
		}
	}
	if maps.Equal(got, r.rows[acked]) || acked+1 < len(r.rows) && maps.Equal(got, r.rows[acked+1]) {
		return ""
	}
	for c, rows := range r.rows {
		if maps.Equal(got, rows) {
			return fmt.Sprintf("holds the rows after call %d, acknowledged were %d", c, acked)
		}
	}
	return fmt.Sprintf("holds %d rows that were never together; %d calls were acknowledged", len(got), acked)
}

// crashes tries every stride-th position of the recording and returns the
// failures, and how many states were tried.
func (r *recording) crashes(t *testing.T, stride int) (wrong []string, states int) {
	t.Helper()
	rng := rand.New(rand.NewPCG(r.seeds, 1))
	for n := 0; n <= len(r.ops); n += 1 + rng.IntN(2*stride-1) {
		for _, lose := range []bool{true, false} {
			dir, err := os.MkdirTemp(storetest.FastDirRoot(), "store-crash-")
			if err != nil {
				t.Fatal(err)
			}
			if err := r.crash(dir, n, lose, rng); err != nil {
				t.Fatal(err)
			}
			if v := r.verdict(dir, n); v != "" {
				wrong = append(wrong, fmt.Sprintf("power lost after operation %d of %d, unsynced writes all lost: %v: the store %s", n, len(r.ops), lose, v))
			}
			states++
			if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
		}
	}
	return wrong, states
}

// TestPowerLoss enumerates the states that a power loss can leave. Nothing
// acknowledged is lost with synchronous=FULL; with less the same check must
// find losses, or it would prove nothing.
//
// Guarantee: kills.
func TestPowerLoss(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	t.Run("full", func(t *testing.T) {
		wrong, states := record(t, "", 3, 60).crashes(t, tier.Of(90, 10))
		t.Logf("%d states", states)
		for i, w := range wrong {
			if i < 5 {
				t.Error(w)
			}
		}
		if want := tier.Of(13, 150); states < want {
			t.Errorf("%d states tried, want at least %d", states, want)
		}
	})
	t.Run("first_start", func(t *testing.T) {
		r := record(t, "", 3, 0)
		r.ops = r.ops[:22] // until the WAL is in use
		wrong, _ := r.crashes(t, tier.Of(4, 1))
		for _, w := range wrong {
			t.Error(w)
		}
	})
	for name, dsn := range map[string]string{"control_normal": "&_pragma=synchronous(NORMAL)", "control_off": "&_pragma=synchronous(OFF)"} {
		t.Run(name, func(t *testing.T) {
			wrong, states := record(t, dsn, 3, 60).crashes(t, tier.Of(120, 40))
			t.Logf("%d of %d states have losses", len(wrong), states)
			if len(wrong) < states/10 {
				t.Errorf("%d of %d states have losses: the check finds too little", len(wrong), states)
			}
		})
	}
}

// Guarantee: kills.
func TestPowerLoss_keepsTheMediumInputsOfAcknowledgedJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	inputOf := func(i int) []byte { return bytes.Repeat([]byte{byte(1 + i)}, 20_000) }

	dir := storetest.FastDir(t)
	var rec recording
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind != opOpen {
			op.data = bytes.Clone(op.data)
			rec.ops = append(rec.ops, op)
		}
		return 0, 0
	})
	s := mustOpen(t, dir, store.Options{Node: "a", DSN: onFault + "&_pragma=wal_autocheckpoint(25)"})
	k := &taskStore{Store: s, t: t, attached: map[jobs.ID][][]byte{}}
	for i := range 12 {
		k.submit(byte(1+i), inputOf(i))
		rec.acks = append(rec.acks, len(rec.ops))
	}
	mustClose(t, s)

	rng := rand.New(rand.NewPCG(1, 1))
	for n := rec.acks[0]; n <= rec.acks[len(rec.acks)-1]; n += 1 + rng.IntN(tier.Of(80, 20)) {
		crashed := storetest.FastDir(t)
		jobstest.Check(t, rec.crash(crashed, n, rng.IntN(2) == 0, rng))
		s := mustOpen(t, crashed, store.Options{Node: "a"})

		for i, ackedAt := range rec.acks {
			j, found, err := s.Job(t.Context(), jobs.ID{byte(1 + i)})
			jobstest.Check(t, err)
			if !found && ackedAt > n {
				continue
			}

			f, err := s.Blobs.Input(t.Context(), j)
			if !bytes.Equal(storetest.ReadFile(t, f, err), inputOf(i)) {
				t.Errorf("power lost after operation %d: job %d has another input", n, i)
			}
		}
		mustClose(t, s)
	}
}
