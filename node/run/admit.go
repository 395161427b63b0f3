package run

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"time"

	"workmanager/jobs/ctxtime"
	"workmanager/node/internal/legacy"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// lockInterval is how often a job checks whether another invocation has released the job's lock.
const lockInterval = 50 * time.Millisecond

// admit locks a job and chooses the idempotency key, and so whether the job runs: for a known key the node
// returns the earlier result. The journal, the run's log on this machine, has the earlier key, which is
// reused if the input and the command are unchanged. Otherwise the key derives from the input's present
// state, with a new generation (a counter in the key) if the journal knows the job.
func (e *engine) admit(ctx context.Context, j *job) (state, error) {
	if err := e.lock(ctx, j); err != nil {
		return 0, err
	}
	previous, err := e.journal.Adopt(j.entry.Job)
	if err != nil {
		return 0, e.abort(err)
	}
	if j.mustRedo {
		previous = new(j.entry)
	}
	if previous != nil && previous.State == legacy.Imported {
		if previous = nil; j.target != nil {
			defer func() { j.target.RemoveLeftovers(j.entry.Key) }()
		}
	}
	if previous != nil {
		if err := e.inherit(j, previous); err != nil {
			return 0, err
		}
	}
	var now journal.Stamp
	if j.IsFile || previous != nil || e.Shared {
		if now, err = e.stampInput(ctx, j, previous); err != nil {
			return 0, err
		}
	}
	recipe := e.hashCommand(j)
	isCurrent := !j.mustRedo && previous != nil && previous.State != legacy.Forgotten && previous.Recipe == recipe && e.isSameInput(j, previous.Input, now)
	isRerun := e.Frontend != nil && !e.Frontend.Resume && previous != nil && previous.State != legacy.Forgotten
	if isRerun {
		e.rerunNotice.Do(e.Frontend.OnUnfinished)
		isCurrent, j.keepsEntry = false, previous.State == legacy.Done
	}
	j.isReused, j.hasHistory = isCurrent && previous.State == legacy.Done, isCurrent
	j.hasStatus, j.wasDoneBefore, j.isTargetWritten, j.status = false, false, false, Status{}
	if j.isReused {
		j.entry = *previous
		return stateSubmit, nil
	}

	version, err := e.keyVersion(j, now)
	if err != nil {
		if previous != nil && previous.State == legacy.Started && !now.Exists() {
			err = fmt.Errorf("%w; its job was cut off, so check that job's files", err)
		}
		return 0, err
	}
	generation := 0
	switch {
	case previous == nil:
	case isRerun: // the journal lacks the generations of interrupted reruns
		generation = 1 + rand.IntN(1<<30)
	case isCurrent:
		generation = previous.Generation
	case e.Key == "" || j.mustRedo:
		generation = previous.Generation + 1
	case !j.IsFile && now.Sum != "" && previous.State == legacy.Done:
		// With --key, every machine must choose the same key for the same content.
		n, _ := strconv.ParseInt(now.Sum[:7], 16, 32) // the sum is hexadecimal
		generation = int(n) + 1
	}
	j.mustRedo = false
	j.entry = legacy.Entry{
		Job: j.entry.Job, Name: j.entry.Name, IsFile: j.IsFile || now.Exists(), Recipe: recipe, Version: e.version, Input: now,
		Generation: generation, Key: jobKey(e.name, j, e.attachments.keyParts(nil), version, generation),
	}
	if e.Shared || generation > 0 && !isCurrent {
		return stateSubmit, e.record(j, legacy.Queued)
	}
	return stateSubmit, nil
}

// seemsFinished reports, without hashing or walking a directory, whether a job will reuse the result
// that previous describes. previous may be nil.
func (e *engine) seemsFinished(j *job, previous *legacy.Entry) bool {
	return previous != nil && previous.State == legacy.Done && j.err == nil && (e.Frontend == nil || e.Frontend.Resume) &&
		!previous.Input.IsDir && previous.Input.HasSameMetadata(e.statInput(j)) && previous.Recipe == e.hashCommand(j)
}

// inherit applies an earlier invocation's record of a job's files.
func (e *engine) inherit(j *job, previous *legacy.Entry) (err error) {
	if j.target != nil && previous.HasRun {
		j.target.RemoveLeftovers(previous.Key)
		j.wroteTarget = previous.State != legacy.Done && journal.Stat(j.target.Name) != previous.Target
	}
	j.wroteTarget = j.wroteTarget || previous.WroteTarget
	if previous.IsFile && !j.isQuoted && e.quotesInput { // the job has removed the file named by the line
		j.isQuoted = true
		j.args, err = e.command.QuotedWords(j.Record)
	}
	return err
}

// lock waits until no other process works on a job. Runs with --key rely on leases instead, since the
// processes may be on different machines.
func (e *engine) lock(ctx context.Context, j *job) error {
	defer j.waitFor("")
	for e.Key == "" {
		holder, ok := e.journal.TryLock(j.entry.Job)
		if j.isLocked = ok; ok {
			break
		}
		e.startOrder.pass(j.N)
		j.waitFor(fmt.Sprintf("Waiting for process %d, which is running the same command on %s.", holder, j.name))
		if err := ctxtime.Sleep(ctx, lockInterval); err != nil {
			return err
		}
	}
	return nil
}

// hashCommand returns a hash of everything but the input that determines a job's result. A new version
// of a script does not count: finished results are kept, with a notice.
func (e *engine) hashCommand(j *job) string {
	parts := append([]string{strconv.FormatBool(j.IsFile)}, j.words...)
	return identity(append(parts, e.recipeKeyParts...)...)[:16]
}

// keyVersion returns the input file's part of a job's key.
func (e *engine) keyVersion(j *job, now journal.Stamp) ([]string, error) {
	if !j.IsFile {
		return nil, nil
	}
	info, err := e.checkInput(j)
	if err != nil {
		return nil, err
	}
	size := info.Size()
	if now.Sum == "" {
		return []string{strconv.FormatInt(size, 10), strconv.FormatInt(info.ModTime().UnixNano(), 10)}, nil
	}
	if info.IsDir() {
		size = 0 // a directory's size depends on the file system
	}
	sum, err := hex.DecodeString(now.Sum)
	return []string{strconv.FormatInt(size, 10), string(sum)}, err
}

// stampInput returns the state of the file named by a job's input. With --key the state includes
// the content hash, taken from known if the file is unchanged.
func (e *engine) stampInput(ctx context.Context, j *job, known *legacy.Entry) (journal.Stamp, error) {
	now := e.statInput(j)
	if e.Key == "" || !now.Exists() || now.Size < 0 || now.IsDir && !j.IsFile {
		return now, nil
	}
	if known != nil && known.Input.Sum != "" && known.Input.HasSameMetadata(now) && !now.IsDir {
		return known.Input, nil
	}
	err := e.limitIO(ctx, func() (err error) {
		now.Sum, err = journal.Sum(j.name)
		return err
	})
	switch {
	case err == nil:
		return now, nil
	case j.IsFile || errors.Is(err, context.Cause(ctx)):
		return now, fmt.Errorf("read the input: %w", err)
	}
	return journal.Stamp{}, nil // a line may name an unreadable file by chance
}

// statInput returns the state of the file named by a job's input, ignoring files changed by the run
// itself: the job's target (file of --out), and directories containing the working or state directory. The
// inputs of "workmanager parallel" (a Frontend) are mere text, so no directory is walked.
func (e *engine) statInput(j *job) journal.Stamp {
	if j.target != nil && j.target.Name == j.name {
		return journal.Stamp{}
	}
	s := journal.Stat(j.name)
	if !s.IsDir {
		return s
	}
	if dir, err := filepath.Abs(j.name); err != nil || e.Frontend != nil || output.IsInside(dir, e.workDir) || output.IsInside(dir, e.State) {
		return journal.Stamp{Size: -1, IsDir: true}
	}
	return journal.StatTree(j.name)
}

// isSameInput reports whether a result for an input in one state is valid in another.
func (e *engine) isSameInput(j *job, was, now journal.Stamp) bool {
	if e.Key == "" {
		return was == now
	}
	// Only content counts. A line may name a file that the job wrote and the user has consumed.
	return was.Sum == now.Sum || !j.IsFile && (was.Sum == "" || now.Sum == "")
}

// record writes the state of a job to the journal. An error stops the run.
func (e *engine) record(j *job, s legacy.State) error {
	j.entry.State, j.entry.ID = s, j.status.ID
	if j.keepsEntry && s != legacy.Done {
		return nil
	}
	if err := e.journal.Write(j.entry); err != nil {
		return e.abort(err)
	}
	return nil
}
