package store

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/store/internal/datadir"
)

const mediumInput = 20_000

var emptyDisk = disk.Space{Total: roomyDisk, Free: roomyDisk}

// inlineSum returns the bytes of the medium blobs that the database really has.
func inlineSum(t testing.TB, s *Store) (n int64) {
	const query = `SELECT coalesce(sum(length(bytes)), 0) FROM contents WHERE length(bytes) > 4096`
	jobstest.Check(t, s.read.QueryRow(query).Scan(&n))
	return n
}

func readInput(t testing.TB, s *Store, id jobs.ID) string {
	t.Helper()
	j, _, err := s.Job(t.Context(), id)
	jobstest.Check(t, err)
	f, err := s.Blobs.Input(t.Context(), j)
	jobstest.Check(t, err)
	defer f.Body.Close()
	return string(jobstest.Must(io.ReadAll(f.Body)))
}

// fetchBlobs lets the peer fetch all that its parked versions wait for, and returns the number of requests.
func (s spaceFixture) fetchBlobs() (requests int) {
	ctx := s.t.Context()
	for s.peer.Parking().Any() {
		want := jobstest.Must(s.peer.Replica.Wants(ctx, 1))[0]
		jobstest.Must(s.peer.Replica.Got(ctx, want, jobstest.Must(s.Replica.Offer(ctx, want))))
		requests++
	}
	return requests
}

func TestInline_onlyAMediumInputIsStoredInTheDatabase(t *testing.T) {
	t.Parallel()
	for size, wantFiles := range map[int]int64{blobstore.SmallBytes + 1: 0, blobstore.MediumBytes: 0, blobstore.MediumBytes + 1: 1} {
		s := keptInputStore{newQuotaStore(t)}
		input := strings.Repeat("x", size)
		id := s.submit(input)
		s.reopen()

		if got := s.Blobs.files.Count(); got != wantFiles {
			t.Errorf("an input of %d bytes: got %d files, want %d", size, got, wantFiles)
		}
		if got := s.Blobs.FileBytes(); got != int64(size) {
			t.Errorf("an input of %d bytes takes %d bytes of the room", size, got)
		}
		s.wantUsage(size)
		s.wantBlob(id, "input", &input)

		s.complete(id, input) // the output must not keep the input's place for days
		if files, inline := s.Blobs.files.Count(), inlineSum(t, s.Store); files != 1 || inline != 0 {
			t.Errorf("an output of %d bytes: got %d files and %d bytes in the database, want only a file", size, files, inline)
		}
		s.wantBlob(id, "output", &input)
	}
}

// Guarantee: size-limits.
func TestInline_furtherInputsAreFilesUntilTheRoomIsFull(t *testing.T) {
	t.Parallel()
	for owner, stop := range map[string]int{"": marginRoom / 16 * 15, "ann": marginShare / 16 * 15} {
		s := newMarginStore(t, marginRoom, emptyDisk)
		var ids []jobs.ID
		for len(ids) <= marginRoom/mediumInput {
			id, err := s.submit(owner, mediumInput)
			if jobs.IsNoRoom(err) {
				break
			}
			jobstest.Check(t, err)
			ids = append(ids, id)
		}

		if len(ids) != stop/mediumInput {
			t.Errorf("owner %q: got %d jobs accepted, want %d", owner, len(ids), stop/mediumInput)
		}
		const want = marginRoom / 16 / mediumInput * mediumInput
		if got := inlineSum(t, s.Store); got != want {
			t.Errorf("owner %q: got %d bytes in the database, want %d", owner, got, want)
		}

		jobstest.Check(t, s.complete(ids[0], 10))
		jobstest.Must(s.submit(owner, mediumInput))
		if got := inlineSum(t, s.Store); got != want {
			t.Errorf("owner %q: got %d bytes after a job has made room for another, want %d", owner, got, want)
		}
	}
}

// At 6,200 bytes, a row leaves half of a page unused.
func TestInline_doesNotCountAgainstTheLimitsOfTheDatabase(t *testing.T) {
	t.Parallel()
	const count, maxRowBytes = 100, 1200
	for _, size := range []int{blobstore.SmallBytes + 1, 5000, 6200, 8100, mediumInput, blobstore.MediumBytes} {
		s := newMarginStore(t, 0, emptyDisk)
		empty := s.Usage().Used
		for range count {
			jobstest.Must(s.submit("", size))
		}
		s.truncateWAL(t.Context())

		if perJob := (s.Usage().Used - empty) / count; perJob < 0 || perJob > maxRowBytes {
			t.Errorf("inputs of %d bytes: got %d bytes of history a job, want only its rows", size, perJob)
		}
		s.disk.limit = empty + count*maxRowBytes
		if err := s.disk.read().Full; err != nil {
			t.Errorf("inputs of %d bytes: %v", size, err)
		}
	}
}

func TestInline_uploadsThatWaitTakeBoundedMemory(t *testing.T) {
	t.Parallel()
	const maxMemory = 8 << 20
	s := newMarginStore(t, 0, emptyDisk)
	upload := func() *Upload {
		return jobstest.Must(s.Blobs.Upload(t.Context(), s.newBlob(blobstore.MediumBytes), roomyDisk))
	}

	var waiting []*Upload
	for range maxMemory/blobstore.MediumBytes + 2 {
		waiting = append(waiting, upload())
	}
	if got := s.Blobs.files.Count(); got != 2 {
		t.Errorf("got %d files, want one for each of the two uploads beyond %d bytes", got, maxMemory)
	}
	for _, u := range waiting {
		u.Release()
	}

	kept := upload()
	jobstest.Check(t, s.Blobs.KeepUpload(t.Context(), "ann", kept))
	kept.Release()
	if held, _ := s.Blobs.uploads.get("ann", kept.held.Sum); kept.held.Small == nil || held.Small != nil {
		t.Errorf("got %d bytes in memory at first and %d while kept, want all and none", len(kept.held.Small), len(held.Small))
	}
}

// Guarantee: damaged-blobs.
func TestInline_damagedInputFailsItsJobAndFreesItsRoom(t *testing.T) {
	t.Parallel()
	for cause, damage := range map[string]string{"damaged": "UPDATE contents SET bytes = zeroblob(length(bytes))", "missing": "DELETE FROM contents"} {
		s := keptInputStore{newQuotaStore(t)}
		id := s.submit(strings.Repeat("x", mediumInput))
		jobstest.Check(t, s.write(t.Context(), 1, func(w *writer) error { return w.db.exec(damage) }))
		s.reopen()

		if cause == "damaged" {
			losses := jobstest.Must(FindLosses(t.Context(), s.read, LatestSchema()))
			if len(losses) != 1 || losses[0].Role != RoleInput {
				t.Errorf("got the losses %+v in a backup, want the input", losses)
			}
		}

		jobstest.Must(s.Blobs.VerifyBlobs(t.Context(), jobs.Value{}, 1<<20))
		j, _, err := s.Job(t.Context(), id)
		if err != nil || !strings.Contains(j.Err, "its input was "+cause) || s.Blobs.FileBytes() != 0 {
			t.Errorf("%s: got the error %q and %d bytes, %v", cause, j.Err, s.Blobs.FileBytes(), err)
		}
	}
}

func TestInline_travelsWithTheFirstRevisionsToAPeerWithRoom(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare     func(spaceFixture, jobs.ID)
		wantFetches int
	}{
		"new":    {func(spaceFixture, jobs.ID) {}, 0},
		"leased": {func(s spaceFixture, id jobs.ID) { jobstest.Must(s.Leases.LeaseJob(t.Context(), id, "w", time.Minute)) }, 0},
		"retried": {func(s spaceFixture, id jobs.ID) {
			s.fail(id, "")
			s.record(id, jobs.Job.Retry)
		}, 1},
		"the peer has twice its limit": {func(s spaceFixture, _ jobs.ID) { s.peer.Blobs.files.AddInline(256 << 20) }, 1},
	} {
		s := newSpaceFixture(t)
		input := strings.Repeat("x", mediumInput)
		id := s.submit(input)
		c.prepare(s, id)
		s.replicate()

		if parked, _, _ := s.peer.Replica.ParkedVersion(t.Context(), id); parked != nil && len(parked.Small) > 0 {
			t.Errorf("%s: the input is parked with its row", name)
		}
		if got := s.fetchBlobs(); got != c.wantFetches || s.peer.Blobs.files.Count() != int64(got) {
			t.Errorf("%s: got %d fetches and %d files, want %d", name, got, s.peer.Blobs.files.Count(), c.wantFetches)
		}
		if readInput(t, s.peer, id) != input {
			t.Errorf("%s: the peer has another input", name)
		}
	}
}

// The peer may have a job's program and still lack its input.
func TestInline_inputSurvivesTheLossOfAnAttachedFile(t *testing.T) {
	t.Parallel()
	s := newSpaceFixture(t)
	input, file := strings.Repeat("x", mediumInput), strings.Repeat("y", blobstore.MediumBytes+1)
	order := s.order("ann", "mail", "")
	order.Input = s.upload(input)
	order.Files = []jobs.TaskSpecFile{{Path: "file", Upload: s.upload(file)}}
	s.want("", order)
	order.Input.Release()
	order.Files[0].Upload.Release()

	jobstest.Check(t, os.Remove(jobstest.Must(filepath.Glob(filepath.Join(s.dir, datadir.Blobs, "??", "*")))[0]))
	jobstest.Check(t, s.Blobs.CheckBlobs(t.Context()))
	if !s.Replica.Parked(order.ID) {
		t.Fatal("the job is not parked")
	}

	s.upload(file).Release()
	if readInput(t, s.Store, order.ID) != input {
		t.Error("the job has another input")
	}
}

// A few blobs serve as inputs, attached files and outputs of many jobs, at a limit that holds some of them.
func TestInline_seededJobsKeepTheirBlobsAndTheCount(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	const limit = 50_000
	sizes := []int{100, blobstore.SmallBytes + 1, 9000, mediumInput, mediumInput + 1, blobstore.MediumBytes, blobstore.MediumBytes + 1}

	for seed := range uint64(tier.Repeats(3, 50)) {
		rng := rand.New(rand.NewPCG(seed, 0))
		blob := func() string { return string(bytes.Repeat([]byte{byte(rng.IntN(3))}, sizes[rng.IntN(len(sizes))])) }
		s := newSpaceFixture(t)
		restart := func() {
			jobstest.Check(t, s.Close())
			opt := Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Limits: jobs.DefaultLimits()}
			opt.Limits.ContentBytes = 16 * limit
			s.Store = jobstest.Must(Open(t.Context(), s.dir, opt))
		}
		restart()

		var open []jobs.ID
		inputs := map[jobs.ID]string{}
		for step := range 80 {
			op := rng.IntN(10)
			switch {
			case op == 0:
				restart()
			case op < 5 || len(open) == 0:
				input := blob()
				order := s.order("", "mail", "")
				order.Input = s.upload(input)
				if op == 1 {
					order.Files = []jobs.TaskSpecFile{{Path: "file", Upload: s.upload(blob())}}
				}
				s.want("", order)
				for _, u := range uploadsOf(&order) {
					u.Release()
				}
				open, inputs[order.ID] = append(open, order.ID), input
			case op < 7:
				output := blob()
				s.complete(open[0], output)
				s.wantBlob(open[0], "output", &output)
				open = open[1:]
			case op < 9:
				s.record(open[0], jobs.Job.Purge)
				open = open[1:]
			default:
				s.fail(open[0], "")
				s.record(open[0], jobs.Job.Retry)
			}
			if rng.IntN(3) > 0 {
				continue
			}

			s.replicate()
			s.fetchBlobs()
			for _, node := range []*Store{s.Store, s.peer} {
				where := fmt.Sprintf("seed %d, step %d, node %s", seed, step, node.opt.Node)
				checkInline(t, where, node)
				for _, id := range open {
					if readInput(t, node, id) != inputs[id] {
						t.Fatalf("%s: job %s has another input", where, id)
					}
				}
			}
			if got := inlineSum(t, s.Store); got > limit {
				t.Fatalf("seed %d, step %d: got %d bytes in the database, want at most %d", seed, step, got, limit)
			}
		}
	}
}

// checkInline checks the counters of an idle store, and that its database has only the medium blobs that inputs need.
func checkInline(t *testing.T, where string, s *Store) {
	t.Helper()
	files := s.Blobs.files
	if got, want := files.InlineBytes(), inlineSum(t, s); got != want {
		t.Fatalf("%s: counted %d bytes in the database, which has %d", where, got, want)
	}
	if m := jobstest.Must(files.Measure()); m.Bytes != files.Bytes() {
		t.Fatalf("%s: got %d bytes reserved, want none", where, m.Bytes-files.Bytes())
	}

	const straySQL = `
SELECT count(*) FROM contents WHERE sum NOT IN (SELECT sum FROM names) OR sum IN (SELECT sum FROM names WHERE role = 1)`
	var stray int
	if err := s.read.QueryRow(straySQL).Scan(&stray); err != nil || stray > 0 {
		t.Fatalf("%s: got %d outputs or unused blobs in the database, %v", where, stray, err)
	}
}

// A client's upload of the same bytes makes a file beside the copy in the database.
//
// Guarantee: damaged-blobs.
func TestInline_damagedCopyDoesNotHideAnIntactFile(t *testing.T) {
	t.Parallel()
	s := keptInputStore{newQuotaStore(t)}
	input := strings.Repeat("x", mediumInput)
	id := s.submit(input)

	upload := jobstest.Must(s.Blobs.Upload(t.Context(), strings.NewReader(input), mediumInput))
	jobstest.Check(t, s.Blobs.KeepUpload(t.Context(), "ann", upload))
	upload.Release()

	const damage = "UPDATE contents SET bytes = zeroblob(length(bytes))"
	jobstest.Check(t, s.write(t.Context(), 1, func(w *writer) error { return w.db.exec(damage) }))
	jobstest.Must(s.Blobs.VerifyBlobs(t.Context(), jobs.Value{}, 1<<20))

	if readInput(t, s.Store, id) != input {
		t.Error("got another input")
	}
	if got := s.Blobs.FileBytes(); got != mediumInput {
		t.Errorf("got %d bytes of the room taken, want %d", got, mediumInput)
	}
}
