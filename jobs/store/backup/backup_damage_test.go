package backup_test

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/storetest"
)

// A sampleBlob is the only blob of a job that sampleStore creates.
type sampleBlob struct {
	job  jobs.ID
	role string
	data []byte
}

func (b sampleBlob) name() string { return fmt.Sprint("job ", b.job[0]) }

func (b sampleBlob) loss(reason string) string {
	return backup.LostBlob{Job: b.job, Name: b.name(), Role: b.role, Reason: reason}.String()
}

// sampleBlobs has a small and a large blob of each role, and a large input that two jobs share.
var sampleBlobs = func() (all []sampleBlob) {
	rng := rand.NewChaCha8([32]byte{})
	for _, size := range []int{200, 40_000} {
		for _, role := range []string{"output", "file", "input"} {
			data := make([]byte, size)
			_, _ = rng.Read(data) // never fails
			all = append(all, sampleBlob{jobs.ID{byte(len(all) + 1)}, role, data})
		}
	}
	return append(all, sampleBlob{jobs.ID{7}, "input", all[5].data})
}()

func openStore(t *testing.T, dir string) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), dir, store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Log: slog.New(slog.DiscardHandler)})
	jobstest.Check(t, err)
	return s
}

// sampleStore returns a closed data directory with the jobs of sampleBlobs, and a hash job.
func sampleStore(t *testing.T) string {
	dir := storetest.FastDir(t)
	dbtest.Init(t, dir)
	s := openStore(t, dir)
	for _, b := range sampleBlobs {
		u, err := s.Blobs.Upload(t.Context(), bytes.NewReader(b.data), 1<<20)
		jobstest.Check(t, err)
		order := jobs.TaskSpec{ID: b.job, Name: b.name(), Action: jobs.Action{Kind: "copy", Args: []jobs.Arg{"--fast"}}}
		switch b.role {
		case "input":
			order.Input = u
		case "file":
			order.Files = []jobs.TaskSpecFile{{Path: "file", Upload: u}}
		}
		_, err = s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{order})
		jobstest.Check(t, err)
		if b.role == "output" {
			leased, err := s.Leases.LeaseJob(t.Context(), b.job, "w", time.Hour)
			jobstest.Check(t, err)
			_, err = storetest.Report(t.Context(), s, jobs.TaskReport{Ticket: leased.Ticket, Output: u})
			jobstest.Check(t, err)
		}
		u.Release()
	}
	_, err := s.JobTable.Enqueue(t.Context(), storetest.HashJobs(t, 1, 9))
	jobstest.Check(t, err, s.Close())
	return dir
}

// execSQL changes the database in dir, and returns dir.
func execSQL(t *testing.T, dir, statements string) string {
	t.Helper()
	db, err := sql.Open("sqlite", filepath.Join(dir, "workmanager.db")+"?_pragma=synchronous(OFF)")
	jobstest.Check(t, err)
	_, err = db.Exec(statements)
	jobstest.Check(t, err, db.Close())
	return dir
}

// fixtureStore returns a data directory with a database from testdata.
func fixtureStore(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("..", "testdata", name))
	jobstest.Check(t, err)
	return execSQL(t, storetest.FastDir(t), string(text))
}

func TestCreate_everySchemaIsCompleteIfIntact(t *testing.T) {
	t.Parallel()
	names, err := filepath.Glob("../testdata/v*.sql")
	jobstest.Check(t, err)
	for _, name := range names {
		file := filepath.Join(storetest.FastDir(t), "copy")
		info, err := backup.Create(t.Context(), fixtureStore(t, filepath.Base(name)), file, time.Now())
		if checked, checkErr := backup.Check(t.Context(), file); err != nil || checkErr != nil || checked != info {
			t.Errorf("%s: Create() = %+v, %v; Check() = %+v, %v", name, info, err, checked, checkErr)
		}
	}
}

func TestCreateInFolder_damageInTheDatabaseKeepsTheGoodBackup(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	schema7 := func(t *testing.T) string { return fixtureStore(t, "v7_programs.sql") }
	for name, tc := range map[string]struct {
		store        func(*testing.T) string
		damage, want string
	}{
		"output":         {sampleStore, "UPDATE tasks SET small_output = zeroblob(200) WHERE n = 1", sampleBlobs[0].loss("is damaged")},
		"no output":      {sampleStore, "UPDATE tasks SET small_output = NULL", sampleBlobs[0].loss("is missing")},
		"file":           {sampleStore, "UPDATE contents SET bytes = zeroblob(200)", sampleBlobs[1].loss("is damaged")},
		"no file":        {sampleStore, "DELETE FROM contents", sampleBlobs[1].loss("is missing")},
		"input":          {sampleStore, "UPDATE tasks SET small_input = zeroblob(200) WHERE n = 3", sampleBlobs[2].loss("is damaged")},
		"no input":       {sampleStore, "UPDATE tasks SET small_input = NULL", sampleBlobs[2].loss("is missing")},
		"action":         {sampleStore, "UPDATE actions SET action = CAST(replace(action, 'fast', 'last') AS BLOB) WHERE n = 2", "the action of job"},
		"no action":      {sampleStore, "DELETE FROM actions WHERE n = 2", "the action of job"},
		"input hash":     {sampleStore, "UPDATE tasks SET input = zeroblob(64) WHERE n = 6", "the action of job"},
		"output hash":    {sampleStore, "UPDATE tasks SET output = zeroblob(64) WHERE n = 4", "the row of job"},
		"attempts":       {sampleStore, "UPDATE tasks SET info = '{' WHERE n = 2", "the row of job"},
		"hash job":       {sampleStore, "UPDATE jobs SET iterations = 8 WHERE kind IS NULL", "the row of job"},
		"parked":         {sampleStore, "INSERT INTO parked VALUES (randomblob(16), zeroblob(16), '{}')", "the blob of job"},
		"schema 7 out":   {schema7, "UPDATE contents SET bytes = x'00' WHERE sum = (SELECT output FROM tasks WHERE n = 1)", "the output of job"},
		"schema 7 input": {schema7, "DELETE FROM contents WHERE sum = (SELECT input FROM tasks WHERE n = 5)", "the input of job"},
	} {
		t.Run(name, func(t *testing.T) {
			f := backupFolder{t, tc.store(t), storetest.FastDir(t)}
			f.mustBackup(backup.Rotation{Keep: 1}, 0)
			execSQL(t, f.data, tc.damage)
			for day := 1; day <= 2; day++ {
				err := f.backup(day, backup.Rotation{Keep: 1})
				if e, ok := errors.AsType[*backup.IncompleteError](err); !ok || len(e.Lost) != 1 || !strings.Contains(e.Error(), tc.want) {
					t.Fatalf("got %v, want only %q", err, tc.want)
				}
			}
			f.holds(nil, 0, 2)
			list, err := backup.List(t.Context(), f.folder)
			if err != nil || !list[0].Complete || list[1].Complete {
				t.Fatalf("List() = %+v, %v", list, err)
			}
			if info, err := backup.Check(t.Context(), list[1].Path); err != nil || info.Lacking+info.DamagedJobs != 1 {
				t.Errorf("Check() = %+v, %v", info, err)
			}
		})
	}
}

func TestCreate_damagedIndexIsRebuilt(t *testing.T) {
	dir := execSQL(t, sampleStore(t), `UPDATE sqlite_dbpage SET data = unhex(replace(hex(data), hex('job 7'), hex('job 8')))
		WHERE pgno = (SELECT rootpage FROM sqlite_schema WHERE name = 'tasks_rare_name')`)
	file := filepath.Join(storetest.FastDir(t), "copy")
	_, err := backup.Create(t.Context(), dir, file, time.Now())
	_, checkErr := backup.Check(t.Context(), file)
	jobstest.Check(t, err, checkErr)
}

// backupBytes returns a backup of dir, which may be incomplete.
func backupBytes(t *testing.T, dir string) []byte {
	file := filepath.Join(storetest.FastDir(t), "copy")
	_, err := backup.Create(t.Context(), dir, file, firstBackupDay)
	if _, isIncomplete := errors.AsType[*backup.IncompleteError](err); !isIncomplete {
		jobstest.Check(t, err)
	}
	b, err := os.ReadFile(file)
	jobstest.Check(t, err)
	return b
}

// withOldTrailer returns a backup as it was written up to 0.3.0, without the checksums of the database.
func withOldTrailer(b []byte) []byte {
	at := bytes.LastIndex(b, []byte(`,"database_sha256"`))
	b = append(bytes.Clone(b[:at]), '}')
	return fmt.Appendf(b, " %x\n", sha256.Sum256(b))
}

// salvage restores a backup with a bit flipped at each offset, and returns the listed losses.
func salvage(t *testing.T, whole []byte, bit int, offsets ...int) (dir string, lost []string, err error) {
	t.Helper()
	b := bytes.Clone(whole)
	for _, at := range offsets {
		b[at] ^= 1 << bit
	}
	folder := storetest.FastDir(t)
	file, dir := filepath.Join(folder, "copy"), filepath.Join(folder, "data")
	jobstest.Check(t, os.WriteFile(file, b, 0o600))
	_, plainErr := backup.Restore(t.Context(), file, dir)
	report, err := backup.Salvage(t.Context(), file, dir)
	if _, isOffered := errors.AsType[*backup.DamagedBlobsError](plainErr); plainErr == nil || isOffered != (err == nil) {
		t.Fatalf("offsets %v: Restore() = %v, but Salvage() = %v", offsets, plainErr, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "[^l]*")); err != nil && len(left) > 0 { // except the lock
		t.Fatalf("offsets %v: a refusal left %v", offsets, left)
	}
	for _, l := range report.Lost {
		lost = append(lost, l.String())
	}
	slices.Sort(lost)
	jobstest.Check(t, os.Remove(file))
	return dir, lost, err
}

// isReadable reports whether a store serves a blob. Wrong bytes fail the test.
func isReadable(t *testing.T, s *store.Store, b sampleBlob) bool {
	j, found, err := s.Job(t.Context(), b.job)
	if err != nil || !found {
		t.Fatalf("%s: found %v, %v", b.name(), found, err)
	}
	var f jobs.File
	switch b.role {
	case "input":
		f, err = s.Blobs.Input(t.Context(), j)
	case "output":
		f, err = s.Blobs.Output(t.Context(), j)
	default:
		return j.Rank == jobs.Open // a job without its file has failed
	}
	if err != nil {
		return false
	}
	defer f.Body.Close()
	if got, err := io.ReadAll(f.Body); err != nil || !bytes.Equal(got, b.data) {
		t.Fatalf("%s has the wrong %s (%v)", b.name(), b.role, err)
	}
	return true
}

// checkSalvaged checks that exactly the listed jobs of a restored sampleStore lack their blob.
func checkSalvaged(t *testing.T, dir string, lost []string) {
	t.Helper()
	s := openStore(t, dir)
	defer s.Close()
	for _, b := range sampleBlobs {
		isListed := slices.Contains(lost, b.loss("is damaged")) || slices.Contains(lost, b.loss("is missing"))
		if isReadable(t, s, b) == isListed {
			t.Errorf("the %s of %s: readable and listed are both %v", b.role, b.name(), isListed)
		}
	}
	jobstest.Check(t, submitInput(s, jobs.ID{99}, sampleBlobs[5].data))
}

func TestSalvage_flippedBitIsRefusedOrCostsOnlyItsBlob(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	complete := backupBytes(t, sampleStore(t))
	dir, gone := sampleStore(t), sampleBlobs[4]
	jobstest.Check(t, os.Remove(blobPath(dir, gone.data)))
	incomplete := backupBytes(t, dir)

	for name, whole := range map[string][]byte{
		"complete": complete, "incomplete": incomplete, "old": withOldTrailer(complete), "old incomplete": withOldTrailer(incomplete),
	} {
		t.Run(name, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(1, uint64(len(whole))))
			offsets := []int{len(whole) - 2}
			for range tier.Repeats(1, 3) {
				for _, b := range sampleBlobs {
					if at := bytes.Index(whole, b.data); at >= 0 { // the blob, and the size and hash before it
						offsets = append(offsets, at+rng.IntN(len(b.data)), at-1-rng.IntN(8), at-9-rng.IntN(64))
					}
				}
				offsets = append(offsets, len(whole)-1-rng.IntN(400))
			}
			for n := len(offsets) + tier.Repeats(20, 200); len(offsets) < n; {
				if at := rng.IntN(len(whole)); whole[at] != 0 || rng.IntN(50) == 0 { // most pages are nearly empty
					offsets = append(offsets, at)
				}
			}
			for chunk := range slices.Chunk(offsets, tier.Repeats(5, 1)) {
				at := chunk[0]
				var want []string
				isInBlob := false
				for _, b := range sampleBlobs {
					start := bytes.Index(whole, b.data)
					switch {
					case start < 0:
						want = append(want, b.loss("is missing"))
					case at >= start && at < start+len(b.data):
						want = append(want, b.loss("is damaged"))
						isInBlob = true
					case len(b.data) > blobstore.SmallBytes && at >= start-blobHeaderBytes && at < start:
						isInBlob = true
					}
				}
				slices.Sort(want)
				dir, lost, err := salvage(t, whole, rng.IntN(8), at)
				if isInBlob != (err == nil) || isInBlob && !slices.Equal(lost, want) {
					t.Fatalf("offset %d, in a blob: %v: Salvage() = %q, %v; want %q", at, isInBlob, lost, err, want)
				}
				if err == nil {
					checkSalvaged(t, dir, lost)
				}
				jobstest.Check(t, os.RemoveAll(dir))
			}
		})
	}
}

func TestSalvage_damagedBlobDoesNotExcuseOtherDamage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	current := backupBytes(t, sampleStore(t))
	inputHash := sha512.Sum512(sampleBlobs[5].data)
	for name, tc := range map[string]struct {
		whole []byte
		other string // a pattern; its last byte is damaged
	}{
		"name":       {current, `"name":"job 3`},
		"action":     {current, `--fast`},
		"schema":     {current, `NULL: empty`},
		"old action": {withOldTrailer(current), `--fast`},
		"old hash":   {withOldTrailer(current), fmt.Sprintf("%x", inputHash)},
	} {
		other := regexp.MustCompile(tc.other).FindIndex(tc.whole)[1] - 1
		for _, b := range sampleBlobs {
			if _, lost, err := salvage(t, tc.whole, 0, bytes.Index(tc.whole, b.data), other); err == nil {
				t.Errorf("%s and the %s of %s: restored without %q", name, b.role, b.name(), lost)
			}
		}
	}
}

func TestSalvage_smallBlobInSchema7(t *testing.T) {
	const output = "a small output that occurs once"
	dir := fixtureStore(t, "v7_programs.sql")
	sum := sha512.Sum512([]byte(output))
	execSQL(t, dir, fmt.Sprintf("INSERT INTO contents (sum, bytes) VALUES (x'%x', x'%x'); INSERT INTO names VALUES (x'%[1]x', 'ann', 1, 1, %[3]d)", sum, output, len(output)))
	whole := withOldTrailer(backupBytes(t, dir))
	dir, lost, err := salvage(t, whole, 0, bytes.Index(whole, []byte(output)))
	if want := (sampleBlob{job: jobs.ID{1}, role: "output"}).loss("is damaged"); err != nil || !slices.Equal(lost, []string{want}) {
		t.Fatalf("Salvage() = %q, %v; want %q", lost, err, want)
	}
	jobstest.Check(t, openStore(t, dir).Close())
}

func TestSalvage_groupContinuesInOrderAfterAJobWithoutInput(t *testing.T) {
	const input = "the input of the first job"
	dir := storetest.FastDir(t)
	s := openStore(t, dir)
	u, err := s.Blobs.Upload(t.Context(), bytes.NewReader([]byte(input)), 1<<20)
	jobstest.Check(t, err)
	var orders []jobs.TaskSpec
	for _, id := range []jobs.ID{{3}, {2}, {1}} {
		orders = append(orders, jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: "copy"}, Group: jobs.Group{Key: "g"}})
	}
	orders[0].Input = u
	_, err = s.TaskTable.Submit(t.Context(), orders)
	u.Release()
	jobstest.Check(t, err, s.Close())

	whole := backupBytes(t, dir)
	dir, _, err = salvage(t, whole, 0, bytes.Index(whole, []byte(input)))
	jobstest.Check(t, err)
	s = openStore(t, dir)
	defer s.Close()
	for id, want := range map[jobs.ID]jobs.Phase{{3}: jobs.Over, {2}: jobs.Ready, {1}: jobs.Held} {
		if task, _, err := s.TaskTable.Task(t.Context(), id); err != nil || task.Phase != want {
			t.Errorf("job %d has phase %d (%v), want %d", id[0], task.Phase, err, want)
		}
	}
	if held := s.Kind("copy").Held; held != 1 {
		t.Errorf("%d jobs are held, want 1", held)
	}
}
