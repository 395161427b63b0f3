package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/rules"
)

// This file stores the files that a host returns. They are renamed into place only after all have arrived.

// failedSuffix is appended to the names of the files that a failed attempt returns.
const failedSuffix = ".failed"

// receiver stores the files that one attempt returns.
type receiver struct {
	// receipts and job are nil unless the run records the files that the job returns (runner.Job.Arrivals).
	receipts *runner.Receipts
	job      *runner.Job

	cfg         *runner.Config
	tracksFiles bool // see runner.Policy
	warn        func(text string)
	dir         runner.Dir
	transfers   *transfers
	launch      *Launch
	target      *output.Target // see runner.Attempt
	stage       output.Stage
	files       []*returnedFile
	emptyDirs   []*returnedFile
	isSaved     map[string]bool // the names of the files received so far
	size        int64           // their total size
}

// returnedFile is a returned file or empty directory.
type returnedFile struct {
	journal.File
	isDir    bool
	pattern  fileglob.Pattern
	staged   string    // the temporary path
	path     string    // the final path, without symbolic links
	modified time.Time // modification time on the host
	verdict  rules.ArrivalVerdict
}

// Save implements link.Receiver.
func (r *receiver) Save(f link.Returned, content io.Reader) error {
	name := f.Name
	if f.Info.IsDir() {
		r.emptyDirs = append(r.emptyDirs, &returnedFile{Name: name, isDir: true, pattern: f.Pattern})
		return nil
	}

	if f.HasFailed && r.tracksFiles {
		if f.Pattern.IsOptional { // the file of --out
			return nil
		}
		name += failedSuffix
	}

	// If stdout was too large for memory, it is already being written to the job's output file (the target). A returned
	// file must not have the same name.
	if t := r.target; t != nil && t.IsOpen() && r.dir.Relative(t.Name) == name {
		return joberr.Final(fmt.Errorf("the program wrote %s itself and also printed. Remove --out, or let the program write only to stdout", name))
	}

	if r.isSaved[name] {
		return fmt.Errorf("the host returned %s twice", name)
	}
	r.isSaved[name] = true

	// LiftOutLimit exempts output files from MaxOutput.
	r.size += f.Info.Size()
	isTooLarge := r.size > r.cfg.MaxOutput || r.size < 0
	if isTooLarge && !r.cfg.LiftOutLimit {
		return joberr.Final(fmt.Errorf("return %s: %w", name, rules.OutputTooLarge(r.cfg.MaxOutput)))
	}

	if r.stage.Owner == "" {
		r.stage.Owner = name
	}
	staged, err := r.stage.Add(existingDir(f.Pattern.LiteralPath()), f.Info, content)
	if err != nil {
		return joberr.Final(fmt.Errorf("return %s: %w", name, err))
	}

	r.files = append(r.files, &returnedFile{Name: name, pattern: f.Pattern, staged: staged, modified: f.Info.ModTime()})
	if r.job != nil {
		r.job.Arrivals.Names = append(r.job.Arrivals.Names, name)
	}
	return nil
}

// existingDir returns name, a relative path, if it is a directory, and otherwise its nearest parent that is one.
func existingDir(name string) string {
	for name != "." && !journal.Stat(name).IsDir {
		name = filepath.Dir(name)
	}
	return name
}

// commit renames all files into place, or none. took is the duration of the program.
func (r *receiver) commit(took time.Duration, hasFailed bool) error {
	if err := r.stage.SyncFiles(); err != nil {
		return fmt.Errorf("sync the returned files: %w", err)
	}

	r.setTimes(took)
	if err := r.replaceAll(hasFailed); err != nil {
		return err
	}
	if err := r.stage.SyncNames(); err != nil {
		return fmt.Errorf("sync the returned files: %w", err)
	}

	if hasFailed || r.job == nil {
		return nil
	}
	for _, f := range r.files {
		r.job.Arrivals.Delivered = append(r.job.Arrivals.Delivered, journal.File{Name: f.Name, Stamp: journal.Stat(f.Name), Role: journal.Returned})
	}
	return nil
}

// setTimes sets the modification times so that they keep their order from the host, whose clock may differ from this
// file system's. No time precedes the program's start, so no file is older than the inputs.
func (r *receiver) setTimes(took time.Duration) {
	if len(r.files) < 2 {
		return
	}

	now := time.Unix(0, journal.Stat(r.files[len(r.files)-1].staged).Mtime)
	slices.SortStableFunc(r.files, func(a, b *returnedFile) int { return a.modified.Compare(b.modified) })
	newest := r.files[len(r.files)-1].modified

	t := now.Add(-took)
	for i, f := range r.files {
		if i > 0 && f.modified.After(r.files[i-1].modified) {
			t = t.Add(time.Microsecond)
		}
		if shifted := now.Add(-newest.Sub(f.modified)); shifted.After(t) {
			t = shifted
		}
		_ = os.Chtimes(f.staged, time.Time{}, t) // not fatal: some file systems do not allow setting times
	}
}

// replaceAll moves the staged files into place. It checks all destinations before it changes any.
func (r *receiver) replaceAll(hasFailed bool) error {
	var stale map[string]bool
	if len(r.launch.Remote.Return) == 0 {
		return nil
	}

	if r.job != nil {
		defer r.receipts.Lock()()
		stale = r.findStale(hasFailed)
	}
	for _, f := range slices.Concat(r.files, r.emptyDirs) {
		if err := r.resolveDestination(f, stale); err != nil {
			return joberr.Final(err)
		}
	}

	if r.job != nil {
		if err := r.record(hasFailed); err != nil {
			return err
		}
		runner.RemoveReturned(r.job.JobSpec, stale)
	}

	for _, d := range r.emptyDirs {
		if err := r.stage.MakeDir(d.path); err != nil {
			return joberr.Final(fmt.Errorf("write %s: %w", d.Name, err))
		}
	}

	// New versions of input files are moved last, so that an attempt interrupted here is retried with the original inputs.
	for _, isSent := range []bool{false, true} {
		for _, f := range r.files {
			if r.isSent(f.Name) != isSent {
				continue
			}
			if err := r.replace(f); err != nil {
				return joberr.Final(fmt.Errorf("write %s: %w", f.Name, err))
			}
		}
	}
	return nil
}

// findStale returns the unchanged files of the job's earlier attempts that this attempt has not returned again.
// A failed attempt never makes the results of a successful one stale.
func (r *receiver) findStale(hasFailed bool) map[string]bool {
	roles := []journal.Role{journal.Salvaged}
	if !hasFailed {
		roles = append(roles, journal.Received)
	}
	stale := r.receipts.Unchanged(r.job.Hash, roles...)
	maps.DeleteFunc(stale, func(name string, _ bool) bool { return r.isSaved[name] || r.isSent(name) })
	delete(stale, r.dir.Relative(r.job.OutputName())) // the output file is handled by JudgeTarget
	return stale
}

// isSent reports whether a name is among the files that were sent to the host for this job, or is inside a directory
// that was sent. It does not check that the file existed.
func (r *receiver) isSent(name string) bool {
	return slices.ContainsFunc(r.launch.Files, func(f link.File) bool {
		if f.Except[name] {
			return f.Name == name
		}
		return output.IsInside(f.Name, name)
	})
}

// resolveDestination sets the path of a file, or returns why the host must not write it. Stale files are treated as absent.
func (r *receiver) resolveDestination(f *returnedFile, stale map[string]bool) error {
	existing, _ := os.Stat(f.Name) // usually the file does not exist yet
	if r.transfers.isProtected(f.Name, existing) {
		return fmt.Errorf("refusing to replace %s, which is the program or a file that all jobs need; narrow --return or --with", f.Name)
	}

	f.path = output.Resolve(r.dir.Path, f.Name)
	if f.isDir && existing != nil && existing.IsDir() {
		return nil
	}

	isConfined := output.IsInside(r.dir.Path, f.path)
	if !isConfined && f.pattern.FollowsLinks {
		isConfined = output.IsInside(output.Resolve(r.dir.Path, f.pattern.LiteralPath()), f.path)
	}
	if !isConfined {
		return fmt.Errorf("write %s: a symbolic link leads outside the current directory; name the link in --return, without a wildcard", f.Name)
	}

	needed := filepath.Dir(f.Name)
	if f.isDir {
		needed = f.Name
	} else if existing != nil && !existing.Mode().IsRegular() && !hasOnlyStale(f.Name, stale) {
		return fmt.Errorf("write %s: not a regular file", f.Name)
	}

	dir := existingDir(needed)
	for name := needed; name != dir; name = filepath.Dir(name) {
		if runner.Exists(name) && !stale[name] {
			return fmt.Errorf("write %s: %s is not a directory", f.Name, name)
		}
	}
	if err := unix.Access(dir, unix.W_OK); err != nil {
		return fmt.Errorf("write %s: %w", f.Name, err)
	}
	return nil
}

// hasOnlyStale reports whether a name is a directory that contains only stale files, at any depth. Such a directory is
// removed together with those files.
func hasOnlyStale(name string, stale map[string]bool) bool {
	entries, _ := os.ReadDir(name) // an unreadable directory or a file is not removed
	return len(entries) > 0 && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		child := filepath.Join(name, e.Name())
		return !stale[child] && !hasOnlyStale(child, stale)
	})
}

// record decides with rules.JudgeArrival how each file replaces an existing one, and adds the files to the job's
// receipts, the record of the files that it has returned.
func (r *receiver) record(hasFailed bool) error {
	files := make([]journal.File, len(r.files))
	for i, f := range r.files {
		f.Stamp = journal.Stat(f.staged)
		f.verdict = rules.JudgeArrival(r.gatherEvidence(f, hasFailed))
		if f.verdict.IsCollision {
			return errors.Join(rules.CollisionError(f.Name), r.receipts.RestoreOriginal(f.Name))
		}

		f.Role = f.verdict.Role
		if hasFailed {
			f.Role = journal.Salvaged
		}
		files[i] = f.File
	}
	return r.receipts.Add(r.job.Record, files)
}

func (r *receiver) gatherEvidence(f *returnedFile, hasFailed bool) (e rules.ArrivalEvidence) {
	old := journal.Stat(f.Name)
	if !old.Exists() || old.IsDir {
		return e
	}
	e.Old = r.receipts.FindOccupant(r.job.Hash, f.Name, old)
	e.HasFailed = hasFailed
	e.IsSent = r.isSent(f.Name)
	e.IsOwnName = f.pattern.IsOptional || r.isPerJobName(f.Name)
	e.IsSame = e.IsContested() && old.Size == f.Stamp.Size && hasSameContent(f.Name, f.staged)
	return e
}

func hasSameContent(a, b string) bool {
	x, errA := journal.Sum(a)
	y, errB := journal.Sum(b)
	return errA == nil && errB == nil && x == y
}

// isPerJobName reports whether the name of a file seems to derive from the job's input, and not to be common to all jobs.
func (r *receiver) isPerJobName(name string) bool {
	name = strings.TrimSuffix(name, failedSuffix)
	if slices.ContainsFunc(r.cfg.Return, func(text string) bool { return r.dir.Relative(text) == name }) {
		return false
	}
	return rules.IsNamedAfter(name, append([]string{strconv.Itoa(r.job.Input.Number())}, r.job.Input.Fields...))
}

func (r *receiver) replace(f *returnedFile) error {
	if f.verdict.HoldsOld {
		r.receipts.HoldOriginal(f.Name)
	}
	if f.verdict.KeepsOld != "" {
		if err := r.receipts.RestoreOriginal(f.Name); err != nil {
			return err
		}
		backup, err := runner.KeepBackup(f.Name)
		if err != nil {
			return err
		}
		r.warn(fmt.Sprintf("%s: the returned %s replaces %s; kept the old file as %s", r.job.Name, f.Name, f.verdict.KeepsOld, backup))
	}
	return r.stage.Move(f.staged, f.path)
}

// finish ends an attempt whose program has returned err, and returns the attempt's error.
func (r *receiver) finish(result *exec.Result, err error) error {
	defer r.stage.Discard()

	_, isFailure := errors.AsType[*exec.Failure](err)
	if err == nil {
		return r.commit(result.Duration, false)
	}
	if !isFailure || errors.Is(err, link.ErrIncomplete) || len(r.files) == 0 {
		return err
	}

	commitErr := r.commit(result.Duration, true)
	switch {
	case r.job == nil:
		return cmp.Or(commitErr, err)
	case commitErr != nil:
		r.cfg.Observer.Notice(fmt.Sprintf("%s: the files of the failed job are lost: %v", r.job.Name, commitErr))
	default:
		r.transfers.failedNotice.Do(func() {
			r.cfg.Observer.Notice(fmt.Sprintf("%s failed; its files are kept as NAME%s, such as %s", r.job.Name, failedSuffix, r.files[0].Name))
		})
	}
	return err
}
