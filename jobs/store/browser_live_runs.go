package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"slices"
	"time"

	"workmanager/jobs"
)

// "workmanager run" leases jobs before starting the programs, so only the heartbeats of an invocation show which
// leased jobs are running.

// Invocations returns the "workmanager run" processes known from heartbeats.
func (s *Browser) Invocations() jobs.Invocations { return s.heartbeats.Snapshot(s.opt.Now()) }

const runTotalsSQL = `SELECT rank, jobs FROM tallies WHERE owner = ? AND run = ?`

// RunTotals returns the counters of one run. All open jobs are in Queued.
func (s *Browser) RunTotals(ctx context.Context, owner, run string) (t jobs.Totals, err error) {
	err = s.eachRow(ctx, runTotalsSQL, func(r scanner) error {
		var rank jobs.Rank
		var n int64
		err := r.Scan(&rank, &n)
		t.Add(rank, n)
		return err
	}, owner, run)
	return t, s.readError("count the jobs of a run", err)
}

// LiveRuns returns the runs that a filter covers and that have a live invocation.
func (s *Browser) LiveRuns(ctx context.Context, f jobs.Filter) (runs []jobs.LiveRun, _ error) {
	invocations := s.Invocations()
	for _, all := range invocations.Live() {
		if !f.Covers(&all[0]) {
			continue
		}
		rows, err := s.RunTotals(ctx, all[0].Owner, all[0].Run)
		if err != nil {
			return nil, err
		}
		runs = append(runs, jobs.SumInvocations(all, rows))
	}
	return runs, nil
}

// startedTasks tells running jobs from those that a run has only leased. A leased task in one of the listed tallies is
// running only if its row number is in the field tasks. Any other leased task counts as running.
type startedTasks struct{ tallies, tasks []int64 }

const runLeasesSQL = `
SELECT t.tally, t.n, j.id, y.owner, y.run, coalesce(t.info ->> 'worker', ''), coalesce(t.info ->> 'since', '')
FROM tasks AS t INDEXED BY tasks_due CROSS JOIN tallies AS y ON y.id = t.tally CROSS JOIN jobs AS j ON j.n = t.n
WHERE ` + inLeasedPhase + ` AND y.run != '' AND (?1 OR y.run IN (SELECT value FROM json_each(?2)))`

// started finds the leased jobs of runs whose programs have started, according to the heartbeats.
func (s *Browser) started(ctx context.Context) (out startedTasks, err error) {
	invocations := s.Invocations()
	allRuns := !invocations.AbandonedBefore.IsZero() // runs without heartbeats matter too; see Heartbeats.AbandonBefore
	if len(invocations.All) == 0 && !allRuns {
		return out, nil
	}
	runs := make([]string, len(invocations.All))
	for i := range runs {
		runs[i] = invocations.All[i].Run
	}
	err = s.eachRow(ctx, runLeasesSQL, func(r scanner) error {
		var tally, n int64
		var id []byte
		var owner, since string
		var t jobs.Task
		if err := r.Scan(&tally, &n, &id, &owner, &t.Tags.Run, &t.Worker, &since); err != nil {
			return err
		}
		t.Since, _ = time.Parse(time.RFC3339Nano, since) // zero if missing
		if !slices.Contains(out.tallies, tally) {
			out.tallies = append(out.tallies, tally)
		}
		if _, ok := invocations.Started(jobs.ID(id), owner, &t); ok {
			out.tasks = append(out.tasks, n)
		}
		return nil
	}, allRuns, jsonArray(runs))
	return out, s.readError("read the leases of runs", err)
}

func jsonArray[T string | int64](values []T) string {
	text, _ := json.Marshal(append([]T{}, values...)) // strings and numbers never fail
	return string(text)
}

// isRunning returns the condition that a task t is leased and its program has started.
func (sel *selection) isRunning() string {
	if len(sel.started.tallies) == 0 {
		return inLeasedPhase
	}
	in := func(values []int64) string {
		return " IN (SELECT value FROM json_each(" + sel.arg(jsonArray(values)) + "))"
	}
	return "(" + inLeasedPhase + " AND (t.tally NOT" + in(sel.started.tallies) + " OR +t.n" + in(sel.started.tasks) + "))"
}

// The Launch of a run (program, stdin and directory) is stored for as long as the run has jobs. It goes in the key-value
// table "meta".
const (
	launchKey     = `'launch ' || json_array(?1, ?2)`
	runExists     = `EXISTS (SELECT 1 FROM tallies WHERE owner = ?1 AND run = ?2)`
	launchSQL     = `SELECT v FROM meta WHERE k = ` + launchKey
	saveLaunchSQL = `INSERT OR REPLACE INTO meta (k, v) SELECT ` + launchKey + `, ?3 WHERE ` + runExists
	dropLaunchSQL = `DELETE FROM meta WHERE k = ` + launchKey + ` AND NOT ` + runExists
)

// Launch returns how the programs of a run were started, or the zero Launch if that is unknown.
func (s *Browser) Launch(ctx context.Context, owner, run string) (l jobs.Launch, err error) {
	for _, v := range slices.Backward(s.Invocations().All) {
		if v.Owner == owner && v.Run == run && v.Launch != l {
			return v.Launch, nil
		}
	}
	var text []byte
	if err = s.read.QueryRowContext(ctx, launchSQL, owner, run).Scan(&text); err == sql.ErrNoRows {
		return l, nil
	} else if err == nil {
		err = json.Unmarshal(text, &l)
	}
	return l, s.readError("read the command of a run", err)
}

// SaveLaunches stores the Launch of each invocation whose run has jobs, unless it is already stored.
func (s *Browser) SaveLaunches(ctx context.Context) error {
	for _, v := range s.heartbeats.unsaved(s.opt.Now()) {
		rows, err := s.RunTotals(ctx, v.Owner, v.Run)
		if err != nil {
			return err
		}
		if rows.Of("") == 0 {
			continue
		}
		text, _ := json.Marshal(v.Launch) // strings never fail
		if err := s.write(ctx, 1, func(w *writer) error { return w.db.exec(saveLaunchSQL, v.Owner, v.Run, text) }); err != nil {
			return err
		}
		s.heartbeats.markSaved(&v)
	}
	return nil
}
