package status

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

const mib, gib = 1 << 20, 1 << 30

// A load returns the bytes of the jobs that arrive in an hour.
type load func(hour int) int64

func steady(n int64) load { return func(int) int64 { return n } }

// during limits l to the hours from first until end of each period.
func (l load) during(first, end, period int) load {
	return func(h int) int64 {
		if h%period < first || h%period >= end {
			return 0
		}
		return l(h)
	}
}

func (l load) plus(m load) load { return func(h int) int64 { return l(h) + m(h) } }

const modelHours = 70 * 24

// diskModel simulates a node hour by hour. All times are in hours. The defaults are 16 GiB and 30 days.
type diskModel struct {
	load                    load
	total, others, limit    int64
	retention, minRetention int
	peerDownAt, restartAt   int
	backupAge               time.Duration
}

// run returns the warning of each hour until the node refuses jobs, and whether it does.
func (m diskModel) run() (warnings []*api.SpaceWarning, isFull bool) {
	total, retention := cmp.Or(m.total, 16*gib), cmp.Or(m.retention, 720)
	in := spaceInput{
		retention: time.Duration(retention) * time.Hour, minRetention: time.Duration(m.minRetention) * time.Hour,
		limit: m.limit, backupAge: m.backupAge, sizes: sizes{0},
	}
	in.Share = min(total/5, cmp.Or(m.limit, total)*8/10)
	if m.minRetention == 0 {
		in.obstacle = "--min-retention is not set"
	}
	floor := 0
	for h := 1; h < modelHours; h++ {
		if h == m.peerDownAt {
			in.held, in.obstacle = "node b is down", "node b is down"
		}
		if h == m.restartAt {
			in.sizes = nil
		}
		in.Used += m.load(h - 1)
		yields := func() bool { return in.obstacle == "" && in.Used > in.Share && h-floor > m.minRetention }
		for in.held == "" && (h-floor > retention || yields()) {
			in.Used -= m.load(floor)
			floor++
		}
		in.Space = disk.Space{Total: total, Free: total - m.others - in.Used}
		if in.Space.Ladder(0, 0).Refuses(space.NewJob) || in.Used > cmp.Or(m.limit, total) {
			return warnings, true
		}
		in.age, in.sizes = time.Duration(h-floor)*time.Hour, in.sizes.add(in.Used)
		warnings = append(warnings, forecastSpace(in))
	}
	return warnings, false
}

var (
	advisedRetention = regexp.MustCompile(`set (.*) to (\d+)([dh])`)
	advisedDisk      = regexp.MustCompile(`disk to (\d+) GiB`)
	advisedLimit     = regexp.MustCompile(`bytes to (\d+)GiB`)
)

// checkAdvice follows each alternative of the advice, and expects that the node then never refuses jobs.
func (m diskModel) checkAdvice(t *testing.T, advice string) {
	t.Helper()
	m.peerDownAt = 0
	larger := m
	if s := advisedDisk.FindStringSubmatch(advice); s != nil {
		larger.total = int64(jobstest.Must(strconv.Atoi(s[1]))) * gib
	}
	if s := advisedLimit.FindStringSubmatch(advice); s != nil {
		larger.limit = int64(jobstest.Must(strconv.Atoi(s[1]))) * gib
	}
	models := []diskModel{larger}
	if s := advisedRetention.FindStringSubmatch(advice); s != nil {
		hours := jobstest.Must(strconv.Atoi(s[2])) * map[string]int{"d": 24, "h": 1}[s[3]]
		if strings.Contains(s[1], "--retention") {
			m.retention = hours
		}
		if strings.Contains(s[1], "--min-retention") {
			m.minRetention = hours
		}
		models = append(models, m)
	}
	for _, m := range models {
		if warnings, isFull := m.run(); isFull || warnings[len(warnings)-1] != nil {
			t.Errorf("after %q, %+v is full (%t) or still warns", advice, m, isFull)
		}
	}
}

func firstWarning(warnings []*api.SpaceWarning) (hour int, w *api.SpaceWarning) {
	for i, w := range warnings {
		if w != nil {
			return i + 1, w
		}
	}
	return 0, nil
}

func TestForecastSpace(t *testing.T) {
	tier.Slow(t)
	busy := steady(70 * mib) // 20 jobs a second
	for name, tc := range map[string]struct {
		model diskModel
		by    int // the hour of the first warning at the latest; 0 for no warning
		want  string
	}{
		"burst":            {model: diskModel{load: steady(gib).during(0, 4, modelHours).plus(steady(mib))}},
		"levels_off":       {model: diskModel{load: steady(16 * mib)}},
		"office_hours_fit": {model: diskModel{load: steady(18*mib).during(9, 17, 24).during(0, 120, 168), backupAge: time.Hour}},
		"crowded_laptop":   {model: diskModel{load: steady(mib), total: 500 * gib, others: 499*gib + 400*mib}},
		"yields":           {model: diskModel{load: busy, minRetention: 24, backupAge: time.Hour}},
		"yields_to_limit":  {model: diskModel{load: busy, minRetention: 12, limit: 2 * gib}},
		"peer_down_fits":   {model: diskModel{load: steady(mib), minRetention: 24, peerDownAt: 100}},

		"steady":           {diskModel{load: busy}, 8, "grows by 1.6 GiB a day, and will outgrow the disk in about 9.3 days; no job is deleted early because --min-retention is not set"},
		"restart":          {diskModel{load: busy, restartAt: 5}, 13, "outgrow the disk"},
		"backups":          {diskModel{load: steady(12 * mib), backupAge: time.Hour}, 24, "backups to the same disk will fail in about 16 days"},
		"backups_stopped":  {diskModel{load: steady(6*gib).during(99, 100, modelHours), backupAge: 2 * day}, 100, "a backup is overdue"},
		"limit":            {diskModel{load: steady(10 * mib), limit: gib}, 6, "outgrow --max-store-bytes"},
		"office_hours":     {diskModel{load: steady(200*mib).during(9, 17, 24).during(0, 120, 168)}, 15, "outgrow"},
		"nightly_batch":    {diskModel{load: steady(gib).during(2, 3, 24)}, 72, "outgrow"},
		"load_rises":       {diskModel{load: busy.during(1000, modelHours, modelHours).plus(steady(4 * mib))}, 1008, "outgrow"},
		"minimum_too_long": {diskModel{load: busy, minRetention: 480}, 12, "set --min-retention to 1d"},
		"share_is_taken":   {diskModel{load: busy, minRetention: 24, others: 13 * gib}, 6, "other files"},
		"peer_down":        {diskModel{load: busy, minRetention: 24, peerDownAt: 300}, 308, "node b is down"},
		"peer_down_short":  {diskModel{load: busy, retention: 24, peerDownAt: 300}, 440, "node b is down"},
	} {
		t.Run(name, func(t *testing.T) {
			warnings, isFull := tc.model.run()
			hour, w := firstWarning(warnings)
			if hour > tc.by || (w != nil) != (tc.by > 0) {
				t.Fatalf("the first warning is %v in hour %d, want one by hour %d", w, hour, tc.by)
			}
			if w == nil {
				return
			}
			wantText(t, w.Problem+w.Advice, tc.want)
			tc.model.checkAdvice(t, w.Advice)
			if i := slices.Index(warnings[hour:], nil); isFull && i >= 0 {
				t.Errorf("the warning lapses in hour %d", hour+i+1)
			}
		})
	}
}

func TestForecastSpace_generatedLoadsWarnDaysAheadWithAdviceThatFits(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		cycle := steady(rng.Int64N(100*mib)).during(0, 6+rng.IntN(19), 24).during(0, 120+48*rng.IntN(2), 168)
		m := diskModel{
			load: cycle.plus(steady(rng.Int64N(5 * mib))), others: rng.Int64N(4 * gib), limit: rng.Int64N(2) * 8 * gib,
			retention: 24 * (7 + rng.IntN(24)), minRetention: 24 * max(rng.IntN(14)-7, 0),
		}
		warnings, isFull := m.run()
		hour, w := firstWarning(warnings)
		if isFull && (w == nil || len(warnings)-hour < 48) {
			t.Errorf("seed %d: full in hour %d, first warning in hour %d", seed, len(warnings), hour)
		}
		if w == nil {
			continue
		}
		m.checkAdvice(t, w.Advice)
		m.load = m.load.plus(m.load)
		if _, isFull := m.run(); !isFull {
			t.Errorf("seed %d: %v, although twice the load fits", seed, w)
		}
	}
}

func TestStatus_nearlyFullDiskWarnsBeforeJobsAreRefused(t *testing.T) {
	f := newFixtureWith(t, store.Options{StatDisk: func(string) (disk.Space, error) {
		return disk.Space{Total: 200 << 10, Free: 10 << 10}, nil
	}})
	var log strings.Builder
	f.cfg.Log, f.cfg.Retention = slog.New(slog.NewTextHandler(&log, nil)), 30*day
	f.submit("gzip", jobs.Needs{})
	f.finish(f.lease("w"), "")
	if st := jobstest.Must(f.Status(t.Context())); !st.Writable || st.SpaceWarning == nil || st.HistorySince == nil {
		t.Fatalf("writable: %t, warning: %v, history since %v", st.Writable, st.SpaceWarning, st.HistorySince)
	}
	for range 4 {
		f.sample(t.Context(), f.now)
		f.now = f.now.Add(30 * time.Minute)
	}
	if n := strings.Count(log.String(), "running out of space"); n != 2 || len(f.sizes) != 2 {
		t.Errorf("%d warnings and %d samples in two hours, want 2 of each", n, len(f.sizes))
	}
	f.watchSpace(&api.Status{Now: f.now, Peer: api.PeerStatus{Refilling: true}})
	if len(f.sizes) > 0 {
		t.Error("a refill counts as growth")
	}
	f.cfg.IsPrivate = true
	if w := jobstest.Must(f.Status(t.Context())).SpaceWarning; w != nil {
		t.Errorf("the private node warns: %v", w)
	}
}

func TestStatus_warnsOfLimitsOnBlobs(t *testing.T) {
	roomy := disk.Space{Total: 100 << 30, Free: 90 << 30}
	for name, tc := range map[string]struct {
		space          disk.Space
		maxBytes       int64
		owner          string
		want, unwanted string
	}{
		"room":                       {roomy, 480_000, "alice", "", "refused"},
		"a laptop":                   {disk.Space{Total: 500 << 30, Free: 1 << 30}, 0, "", "", "disk"},
		"other files":                {disk.Space{Total: 1 << 30, Free: 23 << 20}, 0, "", "other files fill the disk: 23 MiB are free, and jobs are refused below 20 MiB", "purge"},
		"other files at the reserve": {disk.Space{Total: 1000 << 20, Free: 20<<20 + 400_000}, 110_000, "", "remove other files", "purge"},
		"share":                      {roomy, 420_000, "alice", "raise --max-content-bytes above 410 KiB", "alice"},
		"files":                      {roomy, 110_000, "", "raise --max-content-bytes above 107 KiB", "enlarge"},
		"near the margin of a share": {roomy, 460_000, "alice", "take 98 KiB, and its jobs are refused at 105 KiB", "wait"},
		"near the margin of files":   {roomy, 115_000, "", "need 98 KiB of 112 KiB, and new inputs are refused at 105 KiB", "wait"},
		"inodes":                     {disk.Space{Total: roomy.Total, Free: roomy.Free, Inodes: 1000, FreeInodes: 99}, 0, "", "99 inodes left", "--max-content-bytes"},
	} {
		opt := store.Options{StatDisk: func(string) (disk.Space, error) { return tc.space, nil }, Limits: jobs.DefaultLimits()}
		opt.Limits.ContentBytes = tc.maxBytes
		f := newFixtureWith(t, opt)
		f.cfg.MaxContentBytes = tc.maxBytes
		input := jobstest.Must(f.tasks.Blobs.Receive(t.Context(), strings.NewReader(strings.Repeat("x", 100_000))))
		order := jobs.TaskSpec{ID: jobs.ID{1}, Owner: tc.owner, Action: jobs.Action{Kind: "gzip"}, Input: input}
		jobstest.Check(t, jobstest.Must(f.tasks.Dispatcher.Submit(t.Context(), []jobs.TaskSpec{order}, jobs.AckDefault))[0].Err)
		var got string
		if w := jobstest.Must(f.Status(t.Context())).SpaceWarning; w != nil {
			got = w.Problem + ": " + w.Advice
		}
		if !strings.Contains(got, tc.want) || strings.Contains(got, tc.unwanted) {
			t.Errorf("%s: the warning is %q, want %q without %q", name, got, tc.want, tc.unwanted)
		}
	}
}

func TestStatus_advisesNoPurgeIfWaitingJobsFillTheRoom(t *testing.T) {
	const waiting = "jobs that wait keep 98 KiB"
	for name, tc := range map[string]struct {
		maxBytes       int64
		owner          string
		hasFailed      bool
		want, unwanted string
	}{
		"files":        {110_000, "", false, waiting, "purge"},
		"share":        {440_000, "alice", false, waiting, "purge"},
		"a failed job": {110_000, "", true, "--purge", "jobs that wait"},
	} {
		roomy := func(string) (disk.Space, error) { return disk.Space{Total: 100 << 30, Free: 90 << 30}, nil }
		opt := store.Options{StatDisk: roomy, Limits: jobs.DefaultLimits()}
		opt.Limits.ContentBytes = tc.maxBytes
		f, ctx := newFixtureWith(t, opt), t.Context()
		submit := func(spec jobs.TaskSpec) jobs.Job {
			return jobstest.Must(f.tasks.Dispatcher.Submit(ctx, []jobs.TaskSpec{spec}, jobs.AckDefault))[0].Job
		}
		report := func(id jobs.ID, r jobs.TaskReport) {
			r.Ticket = jobstest.Must(f.tasks.Dispatcher.LeaseJob(ctx, id, "w", time.Hour)).Ticket
			jobstest.Check(t, jobstest.Must(f.tasks.Dispatcher.Report(ctx, []jobs.TaskReport{r}))[0].Err)
		}

		// The job holds its input, a value that it has saved twice, and its child's output.
		input := jobstest.Must(f.tasks.Blobs.Receive(ctx, strings.NewReader(strings.Repeat("i", 20_000))))
		parent := submit(jobs.TaskSpec{ID: jobs.ID{1}, Owner: tc.owner, Action: jobs.Action{Kind: "agent"}, Input: input})
		for _, name := range []string{"first", "second"} {
			jobstest.Must(f.tasks.Steps.Answer(ctx, &parent, name, strings.NewReader(strings.Repeat("1", 40_000))))
		}
		child := submit(jobs.TaskSpec{ID: jobs.ChildID(parent.ID, "k"), Owner: tc.owner, Action: jobs.Action{Kind: "dig", Parent: parent.ID}})
		output := jobstest.Must(f.store.Blobs.Upload(space.WithPurpose(ctx, space.Output), strings.NewReader(strings.Repeat("o", 40_000)), 1<<20))
		report(child.ID, jobs.TaskReport{Output: output})
		if tc.hasFailed {
			report(parent.ID, jobs.TaskReport{Error: "no", Final: true})
		}

		st := jobstest.Must(f.Status(ctx))
		st.AllKinds.RefusedOutputs = 1
		var got string
		for _, p := range Problems(&st, DefaultThresholds) {
			got += p.Text + ": " + p.Advice + "\n"
		}
		if !strings.Contains(got, tc.want) || strings.Contains(got, tc.unwanted) {
			t.Errorf("%s: the problems are %q, want %q without %q", name, got, tc.want, tc.unwanted)
		}
	}
}

// The peer's files may exceed the room, and so may all files once the disk has shrunk.
func TestStatus_filesBeyondTheirRoomNeedALargerDisk(t *testing.T) {
	var isShrunk atomic.Bool
	statDisk := func(string) (disk.Space, error) {
		if isShrunk.Load() {
			return disk.Space{Total: 8 << 20, Free: 400_000}, nil
		}
		return disk.Space{Total: 100 << 30, Free: 90 << 30}, nil
	}
	f := newFixtureWith(t, store.Options{StatDisk: statDisk, Limits: jobs.DefaultLimits()})
	for _, letter := range []string{"a", "b", "c", "d"} {
		input := jobstest.Must(f.tasks.Blobs.Receive(t.Context(), strings.NewReader(strings.Repeat(letter, 1<<20))))
		order := jobs.TaskSpec{ID: jobs.ID{letter[0]}, Action: jobs.Action{Kind: "gzip"}, Input: input}
		jobstest.Check(t, jobstest.Must(f.tasks.Dispatcher.Submit(t.Context(), []jobs.TaskSpec{order}, jobs.AckDefault))[0].Err)
	}

	isShrunk.Store(true)
	w := jobstest.Must(f.Status(t.Context())).SpaceWarning
	if w == nil || !strings.HasPrefix(w.Advice, "enlarge the disk") {
		t.Errorf("the warning is %+v, want the advice to enlarge the disk", w)
	}
}
