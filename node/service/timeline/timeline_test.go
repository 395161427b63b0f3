package timeline

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// run collects the attempts of a test, each of its own job.
type run []*Attempt

// add adds an attempt. place is "WORKER", or "WORKER HOST SLOT".
func (r *run) add(state State, place string, start, seconds float64) *Attempt {
	n := len(*r)
	a := &Attempt{Job: jobs.ID{byte(n >> 16), byte(n >> 8), byte(n)}, Name: fmt.Sprint("job", n), State: state, HasJobFailed: state == Failed}
	a.At, a.Secs = epoch.Add(time.Duration(start*float64(time.Second))), seconds
	_, _ = fmt.Sscan(place, &a.Worker, &a.Host, &a.Slot) // host and slot are optional
	*r = append(*r, a)
	return a
}

// uniform returns n one-second attempts that keep all slots busy.
func uniform(n, hosts, slots int) (r run) {
	for i := range n {
		a := r.add(Completed, "", float64(i/(hosts*slots)), 1)
		a.Host, a.Slot = fmt.Sprint("node", i%hosts), i/hosts%slots+1
	}
	return r
}

func TestNew_assignsLanes(t *testing.T) {
	type attempt struct {
		state          State
		place          string
		start, seconds float64
	}
	for name, tc := range map[string]struct {
		attempts []attempt
		want     string // the hosts, and host:lane of each attempt
	}{
		"slots are sorted, and hosts by number": {[]attempt{{Completed, "w n10 2", 0, 1}, {Completed, "w n10 1", 1, 1}, {Completed, "w n9 7", 2, 1}}, "[{n9 [7]} {n10 [1 2]}] 1:1 1:0 0:0"},
		"jitter stays in the slot":              {[]attempt{{Completed, "w h 1", 0, 1}, {Completed, "w h 1", 0.9, 1}}, "[{h [1]}] 0:0 0:0"},
		"overlapping invocations":               {[]attempt{{Completed, "w h 1", 0, 9}, {Completed, "w h 1", 1, 1}, {Completed, "w h 1", 2, 1}}, "[{h [1 1]}] 0:0 0:1 0:1"},
		"two workers on a host":                 {[]attempt{{Completed, "v h 1", 0, 0.2}, {Completed, "w h 1", 0.1, 0.2}}, "[{h [1 1]}] 0:0 0:1"},
		"no host":                               {[]attempt{{Completed, "w", 0, 2}, {Failed, "w", 1, 5}, {Completed, "w", 2, 1}, {Completed, "", 3, 1}}, "[{unnamed worker [0]} {w [0 0]}] 1:0 1:1 1:0 0:0"},
		"running on a worker":                   {[]attempt{{Completed, "w h 1", 0, 1}, {Running, "w", 1, 5}, {Running, "w", 2, 4}, {Running, "x", 3, 3}}, "[{h [1 0]} {x [0]}] 0:0 0:0 0:1 1:0"},
		"lost leases share few lanes":           {slices.Repeat([]attempt{{Lost, "w", 0, 60}}, 5), "[{w [0 0 0 0]}] 0:0 0:1 0:2 0:3 0:0"},
	} {
		var r run
		for _, a := range tc.attempts {
			r.add(a.state, a.place, a.start, a.seconds)
		}
		v := New(r).View(api.TimelineQuery{})
		got := fmt.Sprint(v.Hosts)
		for _, b := range v.Bars {
			got += fmt.Sprintf(" %d:%d", b.Host, b.Lane)
		}
		if got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func TestNew_omitsLongIdleTimes(t *testing.T) {
	const days = 3 * 86400
	var r run
	r.add(Completed, "w h 1", 0, 400)
	r.add(Completed, "w h 1", 460, 40) // after a retry delay
	r.add(Lost, "w", 470, days-470)    // expires when the node starts again
	r.add(Completed, "w h 1", days, 100)
	r.add(Completed, "w h 1", 0, 0).At = time.Time{}
	v := New(r).View(api.TimelineQuery{})
	want := []api.TimelinePeriod{{At: epoch}, {Start: 500, At: epoch.Add(days * time.Second)}}
	if v.Seconds != 600 || !slices.Equal(v.Periods, want) || len(v.Bars) != 4 || v.Bars[2].End != 500 || v.Bars[3].Start != 500 {
		t.Errorf("got %+v, want 600 s with a cut at 500", v)
	}

	r = nil
	for night := range 2 * maxPeriods {
		r.add(Completed, "w", float64(night*(86400+night)), 1)
	}
	if got := len(New(r).View(api.TimelineQuery{}).Periods); got != maxPeriods {
		t.Errorf("%d periods, want %d", got, maxPeriods)
	}
}

func TestView_isBoundedAndKeepsRareAttempts(t *testing.T) {
	const n = 10_000
	for _, shape := range [][2]int{{1, 1}, {100, 20}, {1, 2000}, {700, 1}} {
		r := uniform(n, shape[0], shape[1])
		r[n/2].State, r[n/2].Secs, r[n/3].State, r[n/4].Secs = Failed, 0.001, Running, 50
		v := New(r).View(api.TimelineQuery{})
		attempts, alone := 0, map[string]string{}
		for _, b := range v.Bars {
			if attempts += max(b.Count, 1); b.Count == 0 {
				alone[b.Name] = b.State
			}
			if b.Lane+max(b.Lanes, 1) > len(v.Hosts[b.Host].Slots) {
				t.Fatalf("%v: %+v is outside its host", shape, b)
			}
		}
		if len(v.Bars) > api.DefaultTimelineBars || attempts != n || len(v.Hosts) > maxHosts {
			t.Errorf("%v: %d bars with %d attempts on %d hosts", shape, len(v.Bars), attempts, len(v.Hosts))
		}
		if alone[r[n/2].Name] != "failed" || alone[r[n/3].Name] != "running" || alone[r[n/4].Name] == "" || v.Slowest[0].Name != r[n/4].Name {
			t.Errorf("%v: the failed, the running or the slowest attempt has no bar of its own", shape)
		}
	}
}

func TestView_mergesEveryStateAndSeparatesOnZoom(t *testing.T) {
	r := uniform(12_000, 10, 2)
	for i, a := range r {
		a.State = State(i / 20 % int(numStates))
	}
	l := New(r)
	if v := l.View(api.TimelineQuery{}); len(v.Bars) > api.DefaultTimelineBars || len(v.Failures) != 20 || v.MoreFailures != 5980 {
		t.Errorf("%d bars, %d failures and %d more", len(v.Bars), len(v.Failures), v.MoreFailures)
	}
	bars := l.View(api.TimelineQuery{From: 10.5, To: 19.5, Host: "node3"}).Bars
	if len(bars) != 20 || slices.ContainsFunc(bars, func(b api.TimelineBar) bool { return b.Count > 0 || b.Host != 3 }) {
		t.Errorf("got %+v, want 20 single attempts on node3", bars)
	}
}

func TestView_listsEachJobOnce(t *testing.T) {
	var r run
	first := r.add(Failed, "w", 0, 9)
	first.HasJobFailed = false
	r.add(Completed, "w", 10, 5).Job = first.Job
	r.add(Lost, "w", 11, 20)
	r.add(Failed, "w", 12, 1)
	v := New(r).View(api.TimelineQuery{})
	var got []string
	for _, b := range slices.Concat(v.Slowest, v.Failures) {
		got = append(got, fmt.Sprint(b.Name, " ", b.Retried))
	}
	if want := "job0 true, job3 false, job3 false, job0 true, job2 true"; strings.Join(got, ", ") != want {
		t.Errorf("slowest and failures are %q, want %s", got, want)
	}
	if text, err := json.Marshal(New(nil).View(api.TimelineQuery{})); err != nil || strings.Contains(string(text), "null") {
		t.Errorf("an empty run gives %s, %v", text, err)
	}
}
