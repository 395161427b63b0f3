package legacy

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
)

const runID = "0123456789abcdef0123456789abcdef"

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func begin(t *testing.T, dir, key string) *Journal {
	t.Helper()
	j, err := Open(t.Context(), dir, runID)
	check(t, err)
	check(t, j.Begin(Invocation{Time: time.Now(), Key: key}))
	return j
}

func list(t *testing.T, dir string) []Info {
	t.Helper()
	runs, err := List(dir)
	check(t, err)
	return runs
}

// TestJournal_matchesModel compares random invocations that finish, stop or are killed with a
// map: a job is remembered until an invocation that has it finishes, and no generation recurs.
func TestJournal_matchesModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	dir := t.TempDir()
	done, generations, name := map[string]bool{}, map[string]int{}, ""
	for step := range 60 {
		j := begin(t, dir, "")
		if j.Name != name {
			if name = j.Name; len(done) > 0 {
				t.Fatalf("step %d: the run was deleted with the jobs %v", step, done)
			}
			clear(generations)
		}
		var own []string
		for _, n := range rng.Perm(4)[:1+rng.IntN(4)] {
			job := fmt.Sprint(n)
			own = append(own, job)
			e, err := j.Adopt(job)
			check(t, err)
			if last, known := generations[job]; (e != nil) != known || known && (e.IsDone() != done[job] || e.Generation != last) {
				t.Fatalf("step %d: job %s is %+v, want done %v and generation %d", step, job, e, done[job], last)
			}
			if !done[job] || rng.IntN(4) == 0 {
				generations[job]++
				check(t, j.Write(Entry{Job: job, State: Done, Generation: generations[job]}))
			}
			done[job] = true
		}
		switch rng.IntN(3) {
		case 0:
			isDeleted, err := j.Finish(false)
			for _, job := range own {
				delete(done, job)
			}
			if check(t, err); isDeleted != (len(done) == 0) {
				t.Fatalf("step %d: deleted is %v with the jobs %v", step, isDeleted, done)
			}
		case 1:
			check(t, j.Close())
		default: // killed in the middle of a line
			_, err := j.log.WriteString(`{"by":"x","entry":{"job":"0","sta`)
			check(t, err)
			j.release()
		}
	}
}

func TestFinish_keepsTheJobsOfAConcurrentInvocation(t *testing.T) {
	dir := t.TempDir()
	first, second := begin(t, dir, ""), begin(t, dir, "")
	check(t, first.Write(Entry{Job: "a", State: Done}), second.Write(Entry{Job: "b", State: Started}))
	if isDeleted, err := first.Finish(false); isDeleted || err != nil || first.Name != second.Name {
		t.Fatalf("got %v and %v", isDeleted, err)
	}
	if e, err := second.Adopt("a"); err != nil || e.State != Forgotten {
		t.Errorf("got %+v and %v", e, err)
	}
	check(t, second.Close())
	runs := list(t, dir)
	if len(runs) != 1 || runs[0].CutOff != 1 || runs[0].Done != 0 {
		t.Fatalf("got %+v", runs)
	}
	check(t, Remove(dir, runs[0]))
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("%v remain", files)
	}
}

func TestOpen_namesAnEarlierReleaseThatHasTheRun(t *testing.T) {
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, runID))
	check(t, err)
	defer f.Close()
	_, err = fmt.Fprintf(f, "%s %-10d\n", strings.Repeat("A", nameLength), 4242)
	check(t, err, syscall.Flock(int(f.Fd()), syscall.LOCK_EX))
	synctest.Test(t, func(t *testing.T) {
		if _, err := Open(t.Context(), dir, runID); err == nil || !strings.Contains(err.Error(), "process 4242") {
			t.Errorf("got %v", err)
		}
	})
	if err := Remove(dir, list(t, dir)[0]); err == nil {
		t.Error("an active run was removed")
	}
}

func TestSweep_deletesOnlyFinishedRunsWithAKey(t *testing.T) {
	for _, isFinished := range []bool{false, true} {
		dir := t.TempDir()
		j := begin(t, dir, "daily")
		if check(t, j.Write(Entry{Job: "a", State: Done})); isFinished {
			_, err := j.Finish(true)
			check(t, err)
		}
		check(t, j.Close())
		for _, age := range []time.Duration{time.Hour, keyedRetention + time.Hour} {
			Sweep(dir, time.Now().Add(age))
			files, _ := os.ReadDir(dir)
			if (len(files) == 0) != (isFinished && age > keyedRetention) || (len(list(t, dir)) == 0) != isFinished {
				t.Errorf("finished %v, after %s: %v remain", isFinished, age, files)
			}
		}
	}
}

func TestAppendEntry_keepsEveryField(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var fill func(v reflect.Value)
	fill = func(v reflect.Value) {
		switch {
		case !v.CanSet() || v.Kind() != reflect.Struct && rng.IntN(4) == 0:
		case v.Kind() == reflect.Struct:
			for i := range v.NumField() {
				fill(v.Field(i))
			}
		case v.Type() == reflect.TypeFor[jobs.ID]():
			v.Set(reflect.ValueOf(jobs.KeyID("", "", "key")))
		case v.Type() == reflect.TypeFor[jobs.Arg]():
			v.SetString([]string{"plain", "a\n\"\\<ü", "\xff"}[rng.IntN(3)])
		case v.Kind() == reflect.String:
			v.SetString([]string{"plain", "a\n\"\\<ü"}[rng.IntN(2)])
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		default:
			v.SetInt(rng.Int64() - 1<<62)
		}
	}
	for range 200 {
		var want Entry
		fill(reflect.ValueOf(&want).Elem())
		var got line
		if text := appendEntry(nil, "x", &want); json.Unmarshal(text, &got) != nil || !reflect.DeepEqual(*got.Entry, want) {
			t.Fatalf("%s is not %+v", text, want)
		}
	}
}
