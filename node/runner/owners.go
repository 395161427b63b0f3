package runner

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"workmanager/node/runner/fileglob"
)

// ownerFinder decides which job a result file belongs to, when no record names its writer and the --return wildcards of
// several jobs match it. It is safe for concurrent use.
type ownerFinder struct {
	resultWarnings *resultWarnings
	patterns       func() *fileglob.Index // the patterns of all jobs; nil if the inputs are a stream
	firstMatches   sync.Map               // for a stream: the first pattern that matched each file
}

func newOwnerFinder(ctx context.Context, source *jobSource, warnings *resultWarnings) *ownerFinder {
	o := &ownerFinder{resultWarnings: warnings}
	if !source.cfg.Inputs.IsRepeatable() {
		return o
	}
	o.patterns = sync.OnceValue(func() *fileglob.Index {
		var globs []string
		for j, err := range source.jobs(ctx, nil) {
			if err != nil { // engine.feed gets the same error and reports it
				break
			}
			for _, p := range j.Returns {
				globs = append(globs, p.Glob)
			}
		}
		return fileglob.NewIndex(globs)
	})
	return o
}

// isOfOtherJob reports whether the named file, which matches j's pattern p, also matches a pattern of another job that has
// more literal characters. If the inputs are a stream, the later jobs are unknown, so it returns false, and warns if another
// job's pattern has matched the file before.
func (o *ownerFinder) isOfOtherJob(j *JobSpec, p fileglob.Pattern, name string) bool {
	if _, isLiteral := fileglob.LiteralPrefix(p.Glob); isLiteral {
		return false
	}
	isOwn := func(glob string) bool {
		return slices.ContainsFunc(j.Returns, func(own fileglob.Pattern) bool { return own.Glob == glob })
	}
	if o.patterns != nil {
		length := fileglob.LiteralLength(p.Glob)
		isMoreSpecific := func(glob string) bool { return !isOwn(glob) && fileglob.LiteralLength(glob) > length }
		return slices.ContainsFunc(o.patterns().Find(name), isMoreSpecific)
	}
	first, _ := o.firstMatches.LoadOrStore(name, p.Glob)
	if !isOwn(first.(string)) {
		o.resultWarnings.warn(fmt.Sprintf("%s matches the --return of several jobs, so a job may have been skipped wrongly; give the inputs as a file, or narrow the pattern", name))
	}
	return false
}
