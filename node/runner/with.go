package runner

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
)

// withLister finds the files of --with.
type withLister struct {
	tracker *resultTracker
}

// list returns the files of --with, with directories replaced by the files below them. The result all lists every file,
// and inputs omits those that the run itself writes. list sets the tracker's fields with and ownOutputs.
func (l withLister) list(ctx context.Context) (inputs, all []string, _ error) {
	b := l.tracker
	var isOwn func(name string) bool
	for _, root := range b.cfg.With {
		var newest int64
		var parts []string
		err := fileglob.Walk(root, func(name string, info fs.FileInfo) error {
			if info.IsDir() {
				return nil
			}

			all = append(all, name)
			if name != root && isOwn == nil {
				isOwn = l.findOwnFiles(ctx)
			}
			if name != root && isOwn(name) {
				b.ownOutputs[b.dir.Relative(name)] = true
				return nil
			}

			inputs = append(inputs, name)
			stamp := sizeAndMtime(info)
			newest = max(newest, stamp.Mtime)
			rel, _ := filepath.Rel(root, name) // name begins with root
			parts = append(parts, rel, describeStamp(stamp))
			return nil
		})
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			return nil, nil, fmt.Errorf("--with %s: %w", pathErr.Path, pathErr.Err)
		}

		b.with = append(b.with, journal.File{Name: b.dir.resolveName(root), Stamp: journal.Stamp{Mtime: newest, Sum: journal.Identity(parts...)}})
	}

	return inputs, all, nil
}

// findOwnFiles returns a function that reports whether the run itself writes a file: the job log, the state directory, the
// files of --out and those that jobs are recorded to have written, with their .failed and .~N~ copies. Otherwise each result
// would change the inputs of all jobs under "--with .".
func (l withLister) findOwnFiles(ctx context.Context) func(name string) bool {
	b := l.tracker
	own := map[string]bool{}
	if name := b.cfg.JobLog.Name(); name != "" {
		own[b.dir.resultName(name)] = true
	}

	if b.cfg.Out != "" && b.cfg.Inputs.IsRepeatable() {
		for j, err := range b.source.jobs(ctx, b.source.newTargets()) {
			if err == nil && j.Target != nil { // engine.feed gets the same errors and reports them
				own[b.dir.resultName(j.Target.Name)] = true
			}
		}
	}

	for _, trace := range b.ledger.traces() {
		for _, name := range trace.Written {
			own[b.dir.resultName(name)] = true
		}
	}

	state := output.Resolve(b.dir.Path, b.cfg.State)
	return func(name string) bool {
		name = b.dir.resultName(name)
		isOwn := func(name string) bool { return own[name] || l.hasWritten(name) }
		return slices.ContainsFunc([]string{name, trimBackupSuffix(name)}, isOwn) || output.IsInside(state, b.dir.Absolute(name))
	}
}

// hasWritten reports whether the journal of results shows that the command has written a file. Another command with the
// same result patterns counts too if the file was its stdout, or under --update, which continues the work of such commands.
func (l withLister) hasWritten(name string) bool {
	b := l.tracker
	if b.results == nil {
		return false
	}
	isOwn := func(a *journal.Attempt) bool {
		if a == nil {
			return false
		}
		if a.Author.Command == b.author.Command {
			return true
		}
		isReplaceable := b.cfg.Update || isStdout(a, name)
		return isReplaceable && a.Author.Declared == b.author.Declared
	}

	writer := b.results.LastOfFile(name)
	if !isOwn(writer) {
		writer = b.findWriter(name, journal.Stat(name))
	}
	if !isOwn(writer) {
		return false
	}

	renewer{b}.retainExcluded(name, writer)
	return true
}
