package journal

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
)

const day = 24 * time.Hour

// describeSegment returns what is left of the segment with a name.
func describeSegment(t *testing.T, state, name string) string {
	t.Helper()
	segments, err := Segments(state)
	jobstest.Check(t, err)
	i := slices.IndexFunc(segments, func(s *Segment) bool { return s.Name == name })
	if i < 0 {
		return "nothing"
	}
	if _, outputs := segments[i].Size(); outputs == 0 {
		return "records"
	}
	return "all"
}

func TestSweep_enforcesTheRetention(t *testing.T) {
	ages := []time.Duration{time.Minute, 6 * day, 8 * day, 31 * day}
	stop := func(t *testing.T, j *Journal) { jobstest.Check(t, j.Close(KeepNothing)) }
	for name, tc := range map[string]struct {
		key  string
		end  func(*testing.T, *Journal)
		want string // at each of the ages
	}{
		"history":        {"", finish, "all all records nothing"},
		"key":            {"k", finish, "all all records nothing"},
		"unfinished":     {"", stop, "all all all all"},
		"unfinished key": {"k", stop, "all all all all"},
		"live":           {"", func(*testing.T, *Journal) {}, "all all all all"},
		"killed before its retirement": {"", func(t *testing.T, j *Journal) {
			jobstest.Check(t, j.Writer.AppendEvent(Event{Type: EventFinished}))
			j.Writer.Close()
		}, "all nothing nothing nothing"},
		"no journal": {"k", func(t *testing.T, j *Journal) {
			jobstest.Check(t, os.Remove(j.Writer.path(journalName)))
			j.Writer.Close()
		}, "all nothing nothing nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			state := t.TempDir()
			j := begin(t, state, testRun, Invocation{Key: tc.key})
			complete(t, j, "a", "output")
			tc.end(t, j)
			var got []string
			for _, age := range ages {
				Sweep(state, time.Now().Add(age), 0)
				got = append(got, describeSegment(t, state, j.Writer.Name))
			}
			if strings.Join(got, " ") != tc.want {
				t.Errorf("got %v, want %s", got, tc.want)
			}
			if scopes, _ := Scopes(state); (len(scopes) == 0) != strings.HasSuffix(tc.want, "nothing") {
				t.Errorf("the scopes are %v", scopes)
			}
		})
	}
}

func TestSweep_keepsAKeyThatIsOnlyReused(t *testing.T) {
	state := t.TempDir()
	j := begin(t, state, testRun, Invocation{Key: "k"})
	complete(t, j, "a", "output")
	finish(t, j)
	old := time.Now().Add(-40 * day)
	jobstest.Check(t, os.Chtimes(j.Writer.path(journalName), old, old), os.Chtimes(scopeDir(state, j.Writer.Scope), old, old))
	finish(t, begin(t, state, testRun, Invocation{Key: "k"}))
	Sweep(state, time.Now().Add(day), 0)
	if got := describeSegment(t, state, j.Writer.Name); got != "records" {
		t.Errorf("%s is left", got)
	}
}

func TestSweepHistory_deletesTheOldestOutputsAndThenRecords(t *testing.T) {
	state := t.TempDir()
	var names []string
	var records int64
	for i := range 3 {
		j := begin(t, state, testRun, Invocation{})
		complete(t, j, "a", strings.Repeat("x", 1000))
		ended := time.Now().Add(time.Duration(i-3) * time.Minute)
		finish(t, j)
		s := newSegment(state, "", j.Writer.Name)
		jobstest.Check(t, os.Chtimes(s.path(journalName), ended, ended))
		names = append(names, s.Name)
		records += s.JournalStamp().Size
	}
	for _, tc := range []struct {
		budget int64
		want   string
	}{
		{records + 3000, "all all all"},
		{records + 2999, "records all all"},
		{records, "records records records"},
		{records - 1, "nothing records records"},
	} {
		sweepHistory(state, time.Now(), tc.budget)
		var got []string
		for _, name := range names {
			got = append(got, describeSegment(t, state, name))
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("with a budget of %d: got %v, want %s", tc.budget, got, tc.want)
		}
	}
}

func TestSweep_deletesLeftoversWhenItIsDue(t *testing.T) {
	state := t.TempDir()
	j := begin(t, state, testRun, Invocation{})
	id := complete(t, j, "a", "output").ID
	jobstest.Check(t, j.Close(KeepNothing))
	now := time.Now().Add(2 * leftoverGracePeriod)
	Sweep(state, now, 0)

	jobstest.Check(t, j.Writer.WriteLiveLog(id, LiveLog{}))
	leftovers := []string{j.Writer.path(logPrefix + id.String())}
	for _, name := range []string{"output-1", "workmanager-output-2", StagingPrefix + "3"} {
		leftovers = append(leftovers, filepath.Join(state, name))
		jobstest.Check(t, os.WriteFile(filepath.Join(state, name), nil, 0o600))
	}
	for i, isDue := range []bool{false, true} { // the sizes of the two invocations add up
		Sweep(state, now.Add(time.Minute), 40<<20)
		for _, path := range leftovers {
			if Stat(path).Exists() == isDue {
				t.Errorf("sweep %d: %s exists: %v", i, path, !isDue)
			}
		}
	}
}
