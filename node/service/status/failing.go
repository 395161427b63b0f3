package status

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"workmanager/jobs"
	"workmanager/web/api"
)

// maxFailingKinds bounds the failing kinds that a status lists.
const maxFailingKinds = 5

// addFailingKinds lists the kinds whose latest jobs have all failed.
func (r *Reader) addFailingKinds(ctx context.Context, st *api.Status) error {
	streaks := r.store.TaskTable.FailureStreaks()
	for _, kind := range slices.Sorted(maps.Keys(streaks)) {
		streak := streaks[kind]
		if !streak.IsFailing(st.Now) || len(st.FailingKinds) == maxFailingKinds {
			continue
		}

		text, err := r.commonestError(ctx, streak.Jobs)
		if err != nil {
			return err
		}
		st.FailingKinds = append(st.FailingKinds, api.FailingKind{Kind: kind, Error: text})
	}
	return nil
}

// commonestError returns an example of the most frequent error of the jobs, or "". It reads the jobs for each status,
// so that a purge removes their errors from the status.
func (r *Reader) commonestError(ctx context.Context, ids []jobs.ID) (text string, _ error) {
	counts, most := map[string]int{}, 0
	for _, id := range ids {
		j, _, err := r.store.JobTable.Job(ctx, id)
		if err != nil {
			return "", err
		}

		key := jobs.ErrorKey(j.Err, "")
		counts[key]++
		if j.Err != "" && counts[key] >= most {
			text, most = j.Err, counts[key]
		}
	}
	return text, nil
}

// checkFailingKinds reports each failing kind. Those that the caller may not see share one problem.
func (l *problemList) checkFailingKinds(s *api.Status) {
	for _, k := range slices.Compact(slices.Clone(s.FailingKinds)) {
		subject, advice := "a kind", "'workmanager job ls --by error' shows the causes"
		if k.Kind != "" {
			subject = "kind " + k.Kind
			advice = "fix the cause, which 'workmanager job ls --by error' shows, and run 'workmanager job retry --kind " + k.Kind + "'"
		}

		p := l.add("kind_failing", advice, "the last %d jobs of %s have all failed", jobs.FailingJobs, subject)
		if k.Error != "" {
			p.Text += ", most often with " + strconv.Quote(jobs.Clip(k.Error))
		}
		p.Key, p.Brief = k.Kind, p.Text
	}
}
