package blobstore_test

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
)

// TestFilesFollowRows concurrently submits, abandons and ends jobs that share three blobs. No
// row may reference a missing blob, and after each round exactly the referenced or held blobs exist.
func TestFilesFollowRows(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(tier.Repeats(4, 40)) {
		followRows(t, seed)
	}
}

func followRows(t *testing.T, seed uint64) {
	const clients, rounds, steps = 4, 10, 100
	dir := t.TempDir()
	r := newRows()
	f := open(t, dir, blobstore.Options{Named: func(sum jobs.Value) (bool, error) {
		named, err := r.named(sum)
		runtime.Gosched() // as a database query would
		return named, err
	}})
	var data [3][]byte
	var sums [len(data)]jobs.Value
	for i := range data {
		data[i] = random(uint64(i), blobstore.SmallBytes+1+i)
		sums[i] = sha512.Sum512(data[i])
	}
	held := make([][]*blobstore.Held, clients) // holds that outlast a round
	for round := range rounds {
		concurrently(clients, func(client int) {
			rng := rand.New(rand.NewPCG(seed, uint64(round*clients+client)))
			for range steps {
				i := rng.IntN(len(data))
				switch p := rng.IntN(100); {
				case p < 50:
					if r.end(sums[i]) {
						f.Dropped(sums[i])
					}
				case p < 60 && len(held[client]) > 0:
					held[client][0].Release()
					held[client] = held[client][1:]
				default:
					h, ok := f.Hold(sums[i])
					if !ok && p < 90 {
						continue
					}
					if !ok {
						var err error
						if h, err = f.Receive(t.Context(), bytes.NewReader(data[i]), 1<<20); err != nil {
							t.Error(err)
							return
						}
					}
					if rng.IntN(4) > 0 {
						r.add(h.Sum, 1)
						if _, err := os.Stat(filepath.Join(dir, h.Sum.String()[:2], h.Sum.String())); err != nil {
							t.Errorf("seed %d, round %d: a row references a missing blob", seed, round)
						}
						if rng.IntN(4) > 0 {
							h.Named()
						}
						if rng.IntN(4) == 0 && r.end(h.Sum) {
							f.Dropped(h.Sum)
						}
					}
					if rng.IntN(20) == 0 {
						held[client] = append(held[client], h)
					} else {
						h.Release()
					}
				}
			}
		})
		var want []string
		for _, sum := range sums {
			named, _ := r.named(sum) // it never fails
			if named || slices.ContainsFunc(slices.Concat(held...), func(h *blobstore.Held) bool { return h.Sum == sum }) {
				want = append(want, filepath.Join(sum.String()[:2], sum.String()))
			}
		}
		slices.Sort(want)
		if got := onDisk(t, dir); !slices.Equal(got, want) {
			t.Errorf("seed %d, round %d: the disk has %d files, want %d:\n%.10q\n%.10q", seed, round, len(got), len(want), got, want)
		}
		if t.Failed() {
			return
		}
	}
	for _, h := range slices.Concat(held...) {
		h.Release()
	}
	for _, sum := range sums {
		for r.end(sum) {
		}
	}
	f.Dropped(sums[:]...)
	checkEmpty(t, f, dir)
}

func TestRelease_unlinksUnreferencedFileAndQueriesOnlyIfNeeded(t *testing.T) {
	for _, c := range []struct {
		name  string
		steps string // r: a row is committed, n: Named, d: the row is dropped
		stays bool
		asked int
	}{
		{name: "abandoned", steps: "", asked: 1},
		{name: "committed", steps: "rn", stays: true},
		{name: "committed without Named", steps: "r", stays: true, asked: 1},
		{name: "dropped while held", steps: "rnd", asked: 1},
		{name: "dropped before Named", steps: "rdn", asked: 1},
		{name: "dropped, another row left", steps: "rrnd", stays: true, asked: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			r, asked := newRows(), 0
			f := open(t, dir, blobstore.Options{Named: func(sum jobs.Value) (bool, error) {
				asked++
				return r.named(sum)
			}})
			h, err := f.Receive(t.Context(), bytes.NewReader(random(1, 10000)), 10000)
			if err != nil {
				t.Fatal(err)
			}
			for _, step := range c.steps {
				switch step {
				case 'r':
					r.add(h.Sum, 1)
				case 'n':
					h.Named()
				case 'd':
					r.end(h.Sum)
					f.Dropped(h.Sum)
				}
			}
			if len(onDisk(t, dir)) != 1 || asked > 0 {
				t.Errorf("while it is held: %d files, rows asked %d times; want 1 and 0", len(onDisk(t, dir)), asked)
			}
			h.Release()
			if stays := len(onDisk(t, dir)) == 1; stays != c.stays || asked != c.asked {
				t.Errorf("after the hold: the file stays %v, rows asked %d times; want %v and %d", stays, asked, c.stays, c.asked)
			}
		})
	}
}

func TestFiles_keepsFilesWhileRowsAreUnreadable(t *testing.T) {
	dir := t.TempDir()
	unknown := errors.New("the database is closed")
	f := open(t, dir, blobstore.Options{Named: func(jobs.Value) (bool, error) { return false, unknown }})
	h, err := f.Receive(t.Context(), bytes.NewReader(random(1, 10000)), 10000)
	if err != nil {
		t.Fatal(err)
	}
	h.Release()
	f.Dropped(h.Sum)
	if n, err := f.Sweep(); n != 0 || !errors.Is(err, unknown) {
		t.Errorf("Sweep() = %d, %v, want 0 and %v", n, err, unknown)
	}
	if n := len(onDisk(t, dir)); n != 1 {
		t.Errorf("%d files are left, want 1", n)
	}
}
