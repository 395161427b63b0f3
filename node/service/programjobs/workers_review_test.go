package programjobs

import (
	"testing"
	"time"

	"workmanager/jobs"
)

func TestIsWitness(t *testing.T) {
	before, after := recordEpoch.Add(-time.Minute), recordEpoch.Add(time.Minute)
	success := jobs.Try{Worker: "other", At: after}
	long := jobs.Try{Worker: "other", At: before, Secs: 61}
	const run = "python3~0123abcd"

	for _, c := range []struct {
		name         string
		try          jobs.Try
		leasedAt     time.Time
		tags, failed jobs.Tags // of the completed job, and of all the failed jobs
		want         bool
	}{
		{name: "another worker's success", try: success, want: true},
		{name: "the worker's own", try: jobs.Try{Worker: "w", At: after}},
		{name: "completed after a lost attempt", try: jobs.Try{Worker: "other", At: after, Error: "the lease expired"}},
		{name: "ended before the failures", try: jobs.Try{Worker: "other", At: before, Secs: 59}, leasedAt: after},

		{name: "long job of a worker without leases", try: long},
		{name: "long job of a worker with old leases", try: long, leasedAt: before},
		{name: "long job of a worker with a new lease", try: long, leasedAt: after, want: true},

		{name: "same label", try: success, tags: jobs.Tags{Label: "a"}, failed: jobs.Tags{Label: "a"}, want: true},
		{name: "another label", try: success, tags: jobs.Tags{Label: "b"}, failed: jobs.Tags{Label: "a"}},
		{name: "no label", try: success, failed: jobs.Tags{Label: "a"}},
		{name: "failures share no label", try: success, tags: jobs.Tags{Label: "b"}, want: true},

		{name: "same run", try: success, tags: jobs.Tags{Run: run}, failed: jobs.Tags{Run: run}, want: true},
		{name: "another run", try: success, tags: jobs.Tags{Run: "python3~4567abcd"}, failed: jobs.Tags{Run: run}},
		{name: "a run beside an application", try: success, tags: jobs.Tags{Run: run}},
		{name: "an application's tags", try: success, tags: jobs.Tags{Run: "0123abcd"}, failed: jobs.Tags{Run: "import1"}, want: true},
		{name: "an application's tags with suffixes", try: success, tags: jobs.Tags{Run: "import~2"}, failed: jobs.Tags{Run: "import~customer"}, want: true},
	} {
		task := &jobs.Task{Tries: []jobs.Try{c.try}, Tags: c.tags}
		key := recordKeyOf("w", "", "k", &jobs.Task{Tags: c.failed})
		if got := isWitness(task, c.leasedAt, key, &streak{since: recordEpoch, label: c.failed.Label}); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// The search for a witness holds no lock, so the streak may end before its result arrives.
func TestConfirmStreak_ignoresTheWitnessOfAnEndedStreak(t *testing.T) {
	key := recordKey{worker: "w", kind: "k"}
	r := &record{streak: streak{state: throttled, since: recordEpoch}}
	ws := &Workers{}
	ws.confirmStreak(key, recordEpoch, 0) // the record has expired

	ws.records = map[recordKey]*record{key: r}
	ws.confirmStreak(key, recordEpoch.Add(-time.Minute), 0)
	if r.state != throttled {
		t.Errorf("after the witness of an earlier streak: got state %d, want throttled", r.state)
	}

	ws.confirmStreak(key, recordEpoch, 0)
	if r.state != confirmed {
		t.Errorf("after its own witness: got state %d, want confirmed", r.state)
	}
}
