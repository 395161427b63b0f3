package store

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/space"
	"workmanager/jobs/store/internal/datadir"
)

const (
	marginRoom  = 1 << 20
	marginShare = marginRoom / jobs.CallerShare
	roomyDisk   = 1 << 30
)

// marginStore is a store on a fake disk, whose free space shrinks with the blob files.
type marginStore struct {
	*quotaStore
	blobs int // makes each blob distinct
}

func newMarginStore(t *testing.T, maxBytes int64, empty disk.Space) *marginStore {
	s := &marginStore{quotaStore: newQuotaStore(t)}
	jobstest.Check(t, s.Close())

	opt := Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Limits: jobs.DefaultLimits()}
	opt.Limits.ContentBytes = maxBytes
	opt.StatDisk = func(string) (disk.Space, error) {
		volume := empty
		names, err := filepath.Glob(filepath.Join(s.dir, datadir.Blobs, "*", "*"))
		for _, name := range names {
			if info, err := os.Stat(name); err == nil {
				volume.Free -= info.Size()
			}
		}
		return volume, err
	}

	var err error
	s.Store, err = Open(t.Context(), s.dir, opt)
	jobstest.Check(t, err)
	s.ignoreWAL()
	return s
}

func (s *marginStore) newBlob(size int) *strings.Reader {
	s.blobs++
	return strings.NewReader(fmt.Sprintf("%-8d", s.blobs) + strings.Repeat("x", size-8))
}

// submit submits a job with a new input.
func (s *marginStore) submit(owner string, size int, files ...jobs.TaskSpecFile) (jobs.ID, error) {
	input, err := s.Blobs.Upload(s.t.Context(), s.newBlob(size), roomyDisk)
	if err != nil {
		return jobs.ID{}, err
	}
	defer input.Release()
	return s.submitUpload(owner, input, files...)
}

func (s *marginStore) submitUpload(owner string, input *Upload, files ...jobs.TaskSpecFile) (jobs.ID, error) {
	o := s.order(owner, "k", "")
	o.Input = input
	o.Files = files
	_, err := s.TaskTable.Submit(s.t.Context(), []jobs.TaskSpec{o})
	return o.ID, err
}

// followUp submits a follow-up with a new input.
func (s *marginStore) followUp(owner string, size int) error {
	ctx := space.WithPurpose(s.t.Context(), space.FollowUp)
	input, err := s.Blobs.Upload(ctx, s.newBlob(size), roomyDisk)
	if err != nil {
		return err
	}
	defer input.Release()

	o := s.order(owner, "k", "")
	o.Input = input
	_, err = s.TaskTable.Submit(ctx, []jobs.TaskSpec{o})
	return err
}

// fill submits inputs of shrinking sizes until even the smallest file is refused.
func (s *marginStore) fill(owner string, random *rand.Rand) (ids []jobs.ID) {
	for size := marginRoom / 8; size > blobstore.SmallBytes; {
		id, err := s.submit(owner, size+random.IntN(1000))
		if jobs.IsNoRoom(err) {
			size = size * 3 / 5
			continue
		}
		jobstest.Check(s.t, err)
		ids = append(ids, id)
	}
	return ids
}

// complete reports a new output for a job.
func (s *marginStore) complete(id jobs.ID, size int) error {
	lease, err := s.Leases.LeaseJob(s.t.Context(), id, "w", time.Minute)
	jobstest.Check(s.t, err)
	output, err := s.Leases.UploadOutput(s.t.Context(), lease.Ticket, s.newBlob(size), roomyDisk)
	if err != nil {
		return err
	}
	defer output.Release()

	out, err := s.Leases.Report(s.t.Context(), []jobs.TaskReport{{Ticket: lease.Ticket, Output: output}})
	if err != nil {
		return err
	}
	return out[0].Err
}

func TestMargin_outputsFitWhileAProducerKeepsTheLimitFull(t *testing.T) {
	t.Parallel()
	roomy := disk.Space{Total: roomyDisk, Free: roomyDisk}
	for name, c := range map[string]struct {
		maxBytes int64
		empty    disk.Space
		owner    string
		others   int // bytes of an operator's input
		margin   int
	}{
		"flag":                 {marginRoom, roomy, "", 0, marginRoom / 16},
		"half of the disk":     {0, disk.Space{Total: 2 * marginRoom, Free: 2 * marginRoom}, "", 0, marginRoom / 16},
		"the disk's reserve":   {roomyDisk, disk.Space{Total: 50 * marginRoom, Free: 2 * marginRoom}, "", 0, marginRoom / 16},
		"share of a full node": {marginRoom, roomy, "ann", marginRoom * 5 / 8, marginShare / 16},
		"crowded disk":         {0, disk.Space{Total: 32 * marginRoom, Free: 2 * marginRoom}, "ann", 0, marginRoom / 16},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMarginStore(t, c.maxBytes, c.empty)
			if c.others > 0 {
				jobstest.Must(s.submit("", c.others))
			}

			random := rand.New(rand.NewPCG(1, 2))
			var open []jobs.ID
			for range 3 {
				open = append(open, s.fill(c.owner, random)...)
				if l := s.Blobs.Pressure().Client; c.owner != "" && (l.Refuses(space.NewJob) || !l.Warns()) {
					t.Errorf("got a refusal at %d bytes, want one just below %d", l.Used, l.Stop[space.NewJob])
				}

				last := len(open) - 1 // it has the smallest input
				if err := s.complete(open[last], c.margin); err != nil {
					t.Fatalf("got %v, want room for an output of %d bytes", err, c.margin)
				}
				jobstest.Must(s.Leases.DropOutputs(t.Context(), open[last:]))
				open = open[:last]
			}
		})
	}
}

func TestMargin_walDoesNotLowerTheDefaultRoom(t *testing.T) {
	t.Parallel()
	f := newGrowthFixture(t, 16<<20)
	jobstest.Check(t, f.submit(40))
	before := f.Blobs.Pressure().Files.Stop[space.Output]
	f.truncateWAL(t.Context())
	if after := f.Blobs.Pressure().Files.Stop[space.Output]; after != before {
		t.Errorf("got a room of %d bytes with a WAL, and %d without", before, after)
	}
}

func TestMargin_followUpsLeaveHalfOfItToOutputs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		owner                   string
		others                  int // bytes of an operator's input
		first, followUp, output int
	}{
		"the room":                      {"", 0, marginRoom / 16 * 15, marginRoom / 32, marginRoom / 32},
		"a client, to the last quarter": {"ann", 0, marginShare / 16 * 15, marginRoom/32*23 - marginShare/16*15, marginRoom / 32},
		"a client in the last quarter":  {"ann", marginRoom * 5 / 8, marginShare / 16 * 15, marginShare / 32, marginShare / 32},
	} {
		s := newMarginStore(t, marginRoom, disk.Space{Total: roomyDisk, Free: roomyDisk})
		if c.others > 0 {
			jobstest.Must(s.submit("", c.others))
		}
		first := jobstest.Must(s.submit(c.owner, c.first))

		if err := s.followUp(c.owner, c.followUp+1); !jobs.IsNoRoom(err) {
			t.Errorf("%s: got %v, want a refusal beyond half of the margin", name, err)
		}
		jobstest.Check(t, s.followUp(c.owner, c.followUp))
		jobstest.Check(t, s.complete(first, c.output))
	}
}

// Guarantee: overload.
func TestMargin_clientThatMarksEverySubmitLeavesRoomForOthers(t *testing.T) {
	t.Parallel()
	const stop = marginRoom / 32 * 23
	for _, sizes := range [][]int{{blobstore.SmallBytes}, {50_000}, {50_000, blobstore.SmallBytes}} {
		s := newMarginStore(t, marginRoom, disk.Space{Total: roomyDisk, Free: roomyDisk})
		used := 0
		for _, size := range sizes {
			for used <= marginRoom && s.followUp("ann", size) == nil {
				used += size
			}
		}
		if last := sizes[len(sizes)-1]; used > stop || used <= stop-last {
			t.Errorf("inputs of %v bytes: got a refusal at %d bytes, want one just below %d", sizes, used, stop)
		}

		id, err := s.submit("bob", marginRoom/5)
		if err != nil {
			t.Fatalf("inputs of %v bytes: got %v, want room for another client", sizes, err)
		}
		jobstest.Check(t, s.complete(id, marginRoom/32))
	}
}

func TestMargin_followUpsPassACountByASixteenthPlusOne(t *testing.T) {
	t.Parallel()
	submits := map[string]func(context.Context, *quotaStore) error{
		"program": func(ctx context.Context, s *quotaStore) error {
			_, err := s.TaskTable.Submit(ctx, []jobs.TaskSpec{s.order("ann", "k", "")})
			return err
		},
		"hash": func(ctx context.Context, s *quotaStore) error {
			out, err := s.JobTable.Enqueue(ctx, []jobs.Job{{ID: s.order("", "", "").ID, Owner: "ann", Iterations: 2}})
			if err != nil {
				return err
			}
			return out[0].Err
		},
	}
	for flag, limits := range map[string][2]int64{"--max-open-jobs": {32, 1000}, "--max-client-jobs": {1000, 32}} {
		for kind, submit := range submits {
			s := newQuotaStore(t)
			s.opt.Limits.OpenJobs, s.opt.Limits.ClientJobs = limits[0], limits[1]

			accepted := 0
			for _, step := range []struct {
				purpose space.Purpose
				want    int
			}{{space.NewJob, 32}, {space.FollowUp, 35}, {space.NewJob, 35}} {
				ctx := space.WithPurpose(t.Context(), step.purpose)
				err := submit(ctx, s)
				for ; err == nil && accepted < 100; err = submit(ctx, s) {
					accepted++
				}
				if accepted != step.want || !strings.Contains(fmt.Sprint(err), flag) {
					t.Errorf("%s, %s jobs, purpose %d: got %d accepted and then %v, want %d", flag, kind, step.purpose, accepted, err, step.want)
				}
			}
		}
	}
}

// Guarantee: overload.
func TestMargin_fullDiskRefusesFollowUps(t *testing.T) {
	t.Parallel()
	full := disk.Space{Total: roomyDisk}
	full.Free = full.Reserve() - 1
	s := newMarginStore(t, 0, full)

	ctx := space.WithPurpose(t.Context(), space.FollowUp)
	_, uploadErr := s.Blobs.Upload(ctx, s.newBlob(100), roomyDisk)
	_, submitErr := s.TaskTable.Submit(ctx, []jobs.TaskSpec{s.order("", "k", "")})
	if jobs.CodeOf(uploadErr) != jobs.CodeDiskFull || jobs.CodeOf(submitErr) != jobs.CodeDiskFull {
		t.Errorf("got %v and %v, want a full disk for both", uploadErr, submitErr)
	}
}

func TestMargin_loneInputMayUseTheWholeLimit(t *testing.T) {
	t.Parallel()
	for owner, limit := range map[string]int{"": marginRoom, "ann": marginShare} {
		s := newMarginStore(t, marginRoom, disk.Space{Total: roomyDisk, Free: roomyDisk})
		if _, err := s.submit(owner, limit+1); !jobs.IsNoRoom(err) || strings.Contains(err.Error(), "delete") || strings.Contains(err.Error(), "wait") {
			t.Errorf("owner %q: got %v, want a refusal that advises only a larger limit", owner, err)
		}

		id, err := s.submit(owner, limit)
		if err != nil {
			t.Fatalf("owner %q: got %v, want an input of the whole limit accepted", owner, err)
		}
		jobstest.Check(t, s.complete(id, blobstore.SmallBytes))
		jobstest.Must(s.Leases.DropOutputs(t.Context(), []jobs.ID{id}))

		// A job's own upload is no other user of the limit.
		file := jobstest.Must(s.Blobs.Upload(t.Context(), s.newBlob(limit-100), roomyDisk))
		defer file.Release()
		jobstest.Check(t, s.Blobs.KeepUpload(t.Context(), owner, file))
		if _, err := s.submit(owner, 100, jobs.TaskSpecFile{Path: "f", Upload: file}); err != nil {
			t.Errorf("owner %q: got %v, want a job accepted after its upload", owner, err)
		}
	}
}

func TestMargin_inputBesideAnotherStopsEarly(t *testing.T) {
	t.Parallel()
	for owner, c := range map[string]struct {
		limit int
		stop  string
	}{"": {marginRoom, "960 KiB"}, "ann": {marginShare, "245,760"}} {
		s := newMarginStore(t, marginRoom, disk.Space{Total: roomyDisk, Free: roomyDisk})
		const first = 5000
		jobstest.Must(s.submit(owner, first))

		left := c.limit/16*15 - first
		_, err := s.submit(owner, left+1)
		if !jobs.IsNoRoom(err) || !strings.Contains(err.Error(), "new inputs stop at "+c.stop) || strings.Contains(err.Error(), "wait") {
			t.Errorf("owner %q: got %v, want a refusal at %s that does not advise waiting", owner, err, c.stop)
		}
		if _, err := s.submit(owner, left); err != nil {
			t.Errorf("owner %q: got %v, want room up to the margin", owner, err)
		}
	}
}

func TestCheckLastQuarter_outputMayReplaceOnlyAnInputThatItFrees(t *testing.T) {
	t.Parallel()
	const size = marginShare * 3 / 4
	for name, c := range map[string]struct {
		prepare func(*marginStore, *Upload)
		output  int
		want    jobs.Code
	}{
		"as large":       {func(*marginStore, *Upload) {}, size, ""},
		"larger":         {func(*marginStore, *Upload) {}, size + 1, jobs.CodeDiskFull},
		"shared input":   {func(s *marginStore, u *Upload) { jobstest.Must(s.submitUpload("ann", u)) }, size, jobs.CodeDiskFull},
		"pending upload": {func(s *marginStore, u *Upload) { jobstest.Check(s.t, s.Blobs.KeepUpload(s.t.Context(), "ann", u)) }, size, jobs.CodeDiskFull},
	} {
		s := newMarginStore(t, marginRoom, disk.Space{Total: roomyDisk, Free: roomyDisk})
		input := jobstest.Must(s.Blobs.Upload(t.Context(), s.newBlob(size), roomyDisk))
		id := jobstest.Must(s.submitUpload("ann", input))
		c.prepare(s, input)
		input.Release()
		jobstest.Must(s.submit("", marginRoom*19/32)) // reaches the last quarter

		if err := s.complete(id, c.output); jobs.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want the code %q", name, err, c.want)
		}
	}
}
