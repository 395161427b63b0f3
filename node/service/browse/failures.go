package browse

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

const (
	// maxSampledFailures bounds the failed or retrying jobs that a request reads. Its errors and kinds share them.
	maxSampledFailures = 1000
	// maxSampledKinds bounds the kinds of one error whose jobs are read. The other kinds have only counts and times.
	// It also bounds the kinds whose completed jobs a request reads for its verdicts.
	maxSampledKinds = 20
)

// Failures groups the failed jobs matching f by error and kind. With jobs.WaitRetrying, it groups the retrying jobs.
func (b *Browser) Failures(ctx context.Context, f jobs.Filter, limit int) (api.FailureList, error) {
	l := api.FailureList{Failures: []api.Failure{}}
	f, visible := rights.Restrict(ctx, f)
	if !visible {
		return l, nil
	}

	counts, atLeast, err := b.Store.Browser.Errors(ctx, f)
	if err != nil {
		return l, err
	}
	l.AtLeast = atLeast

	byError := splitByError(counts)
	l.More = len(byError) > limit
	byError = jobs.SelectCauses(byError, limit, firstFailure)
	if err := b.sampleErrors(ctx, f, byError); err != nil {
		return l, err
	}
	if err := b.Store.Browser.CountTexts(ctx, f, slices.Concat(byError...)); err != nil {
		return l, err
	}

	j := judge{store: b.Store.Browser, owner: f.Owner, completed: map[string][]jobs.Task{}}
	for _, kinds := range byError {
		failure := api.Failure{ErrorKey: kinds[0].ErrorKey}
		for _, c := range kinds {
			k := api.KindFailure{
				Kind: c.Kind, Jobs: c.Jobs, FirstAt: c.FirstAt, LastAt: c.LastAt, LocalOnly: areLocalOnly(c.Latest),
				ExampleError: c.Example, Example: strings.Join(jobs.QuotedValues(c.Example), ", "),
			}
			addTexts(&k, c)
			k.Workers, k.Verdict, err = j.blame(ctx, c)
			if err != nil {
				return l, err
			}
			addKind(&failure, k)
		}
		l.Failures = append(l.Failures, failure)
	}

	return l, nil
}

// addTexts copies the exact errors of a cause.
func addTexts(k *api.KindFailure, c *store.KindError) {
	others := c.Jobs
	for _, text := range c.Texts {
		k.Texts = append(k.Texts, api.ErrorText(text))
		others -= text.Jobs
	}
	if len(k.Texts) > 0 {
		k.OtherJobs = max(others, 0) // the texts are counted a moment after the cause
	}
	if c.Examined < c.Jobs {
		k.TextsAmong = c.Examined
	}
}

// splitByError splits counts into runs with the same error.
func splitByError(counts []store.KindError) (byError [][]*store.KindError) {
	for i := range counts {
		if i == 0 || counts[i].ErrorKey != counts[i-1].ErrorKey {
			byError = append(byError, nil)
		}
		last := len(byError) - 1
		byError[last] = append(byError[last], &counts[i])
	}
	return byError
}

// firstFailure returns when an error first occurred in any of its kinds.
func firstFailure(kinds []*store.KindError) time.Time {
	return slices.MinFunc(kinds, func(a, b *store.KindError) int { return a.FirstAt.Compare(b.FirstAt) }).FirstAt
}

// sampleErrors reads the latest jobs of each error's most frequent kinds, maxSampledFailures in all.
func (b *Browser) sampleErrors(ctx context.Context, f jobs.Filter, byError [][]*store.KindError) error {
	kindsEach := fairShare(byError, maxSampledKinds, func(kinds []*store.KindError) int { return len(kinds) })
	var sampled []*store.KindError
	for _, kinds := range byError {
		sampled = append(sampled, kinds[:min(len(kinds), kindsEach)]...)
	}
	jobsEach := fairShare(sampled, sampleSize, func(c *store.KindError) int { return int(c.Jobs) })
	return b.Store.Browser.SampleErrors(ctx, f, sampled, jobsEach)
}

// fairShare returns the most items, from 1 to limit, that can be taken of every group without exceeding
// maxSampledFailures. What a small group does not need is left for the others.
func fairShare[G any](groups []G, limit int, sizeOf func(G) int) int {
	for share := limit; share > 1; share-- {
		total := 0
		for _, g := range groups {
			total += min(sizeOf(g), share)
		}
		if total <= maxSampledFailures {
			return share
		}
	}
	return 1
}

// addKind adds the jobs of one kind to a failure. The failure has a verdict only if all its kinds agree.
func addKind(failure *api.Failure, k api.KindFailure) {
	if len(failure.ByKind) == 0 {
		failure.FirstAt, failure.LastAt = k.FirstAt, k.LastAt
		failure.Verdict = k.Verdict
		failure.LocalOnly = k.LocalOnly
		failure.Workers = []string{}
	}

	failure.ByKind = append(failure.ByKind, k)
	failure.Kinds = append(failure.Kinds, k.Kind)
	failure.Jobs += k.Jobs
	failure.Example = cmp.Or(failure.Example, k.Example)
	failure.ExampleError = cmp.Or(failure.ExampleError, k.ExampleError)
	failure.LocalOnly = failure.LocalOnly && k.LocalOnly

	failure.Workers = append(failure.Workers, k.Workers...)
	slices.Sort(failure.Workers)
	failure.Workers = slices.Compact(failure.Workers)

	if k.FirstAt.Before(failure.FirstAt) {
		failure.FirstAt = k.FirstAt
	}
	if k.LastAt.After(failure.LastAt) {
		failure.LastAt = k.LastAt
	}

	blamesSeveralMachines := k.Verdict == api.VerdictMachine && len(failure.Workers) > 1
	if k.Verdict != failure.Verdict || blamesSeveralMachines {
		failure.Verdict = ""
	}
}
