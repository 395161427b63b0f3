package browse

import (
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// minVerdictSample is the number of jobs that a verdict needs, unless fewer have the error.
const minVerdictSample = 5

// judge finds the likely causes of the errors in one response.
type judge struct {
	store     *store.Browser
	owner     string                 // "" for all
	completed map[string][]jobs.Task // the latest completed jobs of the kinds that were read
}

// blame returns the workers on which the sampled jobs of c had their error, and the likely cause, or "" without
// evidence for one.
//
// The cause is the input if most jobs failed on several workers. It is a machine if all failed on one worker, and
// a job that had the same error there succeeded on another. Other jobs that succeed elsewhere prove nothing,
// since their inputs differ.
func (j *judge) blame(ctx context.Context, c *store.KindError) (workers []string, verdict string, err error) {
	workers = []string{}
	onSeveral := 0
	for i := range c.Latest {
		failedOn := workersWithError(&c.Latest[i], c.ErrorKey)
		if len(failedOn) > 1 {
			onSeveral++
		}
		workers = append(workers, failedOn...)
	}
	slices.Sort(workers)
	workers = slices.Compact(workers)

	switch {
	case int64(len(c.Latest)) < min(c.Jobs, minVerdictSample):
		return workers, "", nil
	case 2*onSeveral > len(c.Latest):
		return workers, api.VerdictFiles, nil
	case len(workers) != 1 || slices.ContainsFunc(c.Latest, hasFailedPermanently):
		return workers, "", nil
	}

	completed, err := j.latestCompleted(ctx, c.Kind)
	if err != nil {
		return nil, "", err
	}
	for i := range completed {
		if hasSucceededElsewhere(&completed[i], c.ErrorKey, workers[0]) {
			return workers, api.VerdictMachine, nil
		}
	}

	return workers, "", nil
}

// latestCompleted returns a kind's latest completed jobs, or none once maxSampledKinds other kinds have been read.
func (j *judge) latestCompleted(ctx context.Context, kind string) ([]jobs.Task, error) {
	if completed, isRead := j.completed[kind]; isRead || len(j.completed) == maxSampledKinds {
		return completed, nil
	}
	completed, err := j.store.Latest(ctx, jobs.Filter{Owner: j.owner, Kind: kind}, jobs.StateCompleted, sampleSize)
	j.completed[kind] = completed
	return completed, err
}

// workersWithError returns the named workers on which a job had an error, without duplicates.
func workersWithError(t *jobs.Task, errorKey string) (workers []string) {
	for _, try := range t.Tries {
		isNewWorker := try.Worker != "" && !slices.Contains(workers, try.Worker)
		if isNewWorker && try.Error != "" && jobs.HasErrorKey(try.Error, t.Name, errorKey) {
			workers = append(workers, try.Worker)
		}
	}
	return workers
}

// hasFailedPermanently reports whether a worker reported a job's failure as final, although the job had retries left.
func hasFailedPermanently(t jobs.Task) bool {
	isLost := len(t.Tries) > 0 && t.Tries[len(t.Tries)-1].Lost
	return t.Phase == jobs.Over && t.Failures <= t.Retries && !isLost
}

// hasSucceededElsewhere reports whether a completed job had an error on a worker, and then succeeded on another.
func hasSucceededElsewhere(t *jobs.Task, errorKey, worker string) bool {
	if !slices.Contains(workersWithError(t, errorKey), worker) {
		return false
	}
	last := t.Tries[len(t.Tries)-1]
	return last.Error == "" && last.Worker != "" && last.Worker != worker
}
