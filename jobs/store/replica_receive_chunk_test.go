package store_test

import (
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// The writer defers and groups the statements of a chunk. That must not change what it stores.
func TestReceive_chunkEqualsItsRowsOneByOne(t *testing.T) {
	tier.Long(t)
	programs := programVersions(t, 60)
	t.Run("all states", func(t *testing.T) { testChunks(t, append(programs[:60:60], hashVersions(t, 20)...)) })
	t.Run("new program jobs", func(t *testing.T) {
		var queued []jobs.Row
		for i := 0; i < len(programs); i += 3 {
			row := programs[i]
			if i%7 == 0 { // a damaged input is parked
				row.Small = [][]byte{[]byte("damaged")}
			}
			queued = append(queued, row)
		}
		testChunks(t, queued)
	})
}

// testChunks receives random choices of versions in chunks and singly, and compares the results.
func testChunks(t *testing.T, versions []jobs.Row) {
	for seed := range uint64(5) {
		random := rand.New(rand.NewPCG(seed, 0))
		grouped, single := newTaskStore(t), newTaskStore(t)
		if seed%2 == 1 {
			grouped.LimitCache()
		}
		pairWithB(t, grouped.Store)
		pairWithB(t, single.Store)
		for range 3 {
			rows := make([]jobs.Row, 1+random.IntN(len(versions)))
			for i := range rows {
				rows[i] = versions[random.IntN(len(versions))]
				single.receive(rows[i])
			}
			grouped.receive(rows...)
		}
		for _, v := range versions {
			got, want := grouped.version(v.Job.ID), single.version(v.Job.ID)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: job %s is\n%+v, want\n%+v", seed, v.Job.ID, got, want)
			}
		}
		if got, want := grouped.Kinds(), single.Kinds(); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: the kinds are %+v, want %+v", seed, got, want)
		}
		if got, want := grouped.Counts(), single.Counts(); got != want {
			t.Fatalf("seed %d: the counts are %+v, want %+v", seed, got, want)
		}
	}
}

// programVersions returns the rows of n program jobs when queued, leased and completed.
func programVersions(t *testing.T, n byte) (versions []jobs.Row) {
	k := newTaskStore(t)
	for i := range n {
		id := k.submit(i+1, []byte{i}).ID
		versions = append(versions, *k.version(id))
		ticket := k.lease("w").Ticket
		versions = append(versions, *k.version(id))
		if _, err := k.complete(ticket, []byte{i, i}); err != nil {
			t.Fatal(err)
		}
		versions = append(versions, *k.version(id))
	}
	return versions
}

// hashVersions returns the rows of n hash jobs when queued, moved, completed and pulled.
func hashVersions(t *testing.T, n int) (versions []jobs.Row) {
	for i, queued := range foreignRows(t, n, 9) {
		moved, _ := queued.Job.Rehome("a")
		completed, _ := queued.Job.Complete(jobs.Value{byte(i)}, queued.Job.CreatedAt.Add(time.Second))
		completed.Attempts = 1
		pulled, _ := completed.Pull()
		versions = append(versions, queued, jobs.Row{Job: moved}, jobs.Row{Job: completed}, jobs.Row{Job: pulled})
	}
	return versions
}

// receive commits rows as the next chunk of node b.
func (k *taskStore) receive(rows ...jobs.Row) {
	k.t.Helper()
	c := foreign(rows...)
	c.From = k.Reading().Cursor
	c.Next.At += c.From.At
	c.Next.SeenHead = c.Next.At
	c.Reset = c.From == jobs.Cursor{}
	mustReceive(k.t, k.Store, c)
}

// version returns the replicated row of a job without its position in the feed, or nil.
func (k *taskStore) version(id jobs.ID) *jobs.Row {
	k.t.Helper()
	r, err := k.Version(k.t.Context(), id)
	if err != nil {
		k.t.Fatal(err)
	}
	if r != nil {
		r.LSeq = 0
	}
	return r
}

// SQLite reuses the number of a row that an external tool has deleted, while the row's task remains.
func TestInsert_replacesAnOrphanedTask(t *testing.T) {
	queued := programVersions(t, 1)[0]
	for name, insert := range map[string]func(*taskStore){
		"submitted":  func(k *taskStore) { k.submit(1, []byte{0}) },
		"replicated": func(k *taskStore) { k.receive(queued) },
	} {
		for _, restarts := range []bool{false, true} {
			k := newTaskStore(t)
			pairWithB(t, k.Store)
			k.submit(2, []byte("orphaned"))
			execSQL(t, k.dir, "DELETE FROM jobs")
			if restarts {
				mustClose(t, k)
				k.open()
			}
			insert(k)
			if got := k.version(queued.Job.ID); got == nil || !reflect.DeepEqual(got.Small, queued.Small) {
				t.Errorf("%s, restarts = %v: the job is %+v, want its own input", name, restarts, got)
			}
		}
	}
}

// The changes that Receive returns are sent on from memory, so they must equal the stored rows.
func TestReceive_returnsNewProgramJobsAsStored(t *testing.T) {
	versions := programVersions(t, 6)
	var rows []jobs.Row
	for i := range 6 {
		rows = append(rows, versions[3*i+i/2]) // two jobs in each state
	}
	k := newTaskStore(t)
	pairWithB(t, k.Store)
	changed, err := k.Replica.Receive(t.Context(), foreign(rows...))
	if len(changed) != len(rows) || err != nil {
		t.Fatalf("%d rows have changed (%v), want %d", len(changed), err, len(rows))
	}
	for _, c := range changed {
		c.LSeq = 0
		stored := k.version(c.Job.ID)
		if c.Brief == nil || c.Brief.Run.Left > stored.Brief.Run.Left {
			t.Fatalf("job %s has the brief %+v, want %+v", c.Job.ID, c.Brief, stored.Brief)
		}
		stored.Brief.Run.Left = c.Brief.Run.Left // the stored lease has a grace period
		if !reflect.DeepEqual(&c.Row, stored) {
			t.Errorf("job %s is\n%+v, want\n%+v", c.Job.ID, c.Row, stored)
		}
	}
}

// A peer that loses a row while it runs takes an older version in its place. The feed skips rows that came from the
// peer's current boot, so the store must put the newer version back into the feed, whether or not it is cached.
func TestReceive_sendsBackARowThatThePeerHasLost(t *testing.T) {
	versions := programVersions(t, 1)
	queued := versions[0]
	for name, newer := range map[string]jobs.Row{"leased": versions[1], "completed": versions[2]} {
		t.Run(name, func(t *testing.T) {
			k := newTaskStore(t)
			pairWithB(t, k.Store)
			feedForPeer := func() []jobs.Row {
				c, err := k.Replica.Feed(t.Context(), jobs.FeedQuery{Me: foreign().Boot, Rows: 10, Bytes: 1 << 20})
				if err != nil {
					t.Fatal(err)
				}
				return c.Rows
			}
			k.receive(newer)
			if rows := feedForPeer(); len(rows) != 0 {
				t.Fatalf("the peer gets its own row back: %+v", rows)
			}
			k.receive(queued)
			if rows := feedForPeer(); len(rows) != 1 || !rows[0].Job.Equal(newer.Job) {
				t.Errorf("the peer gets %+v, want the version that it has lost", rows)
			}
		})
	}
}
