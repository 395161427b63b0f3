package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/internal/exec"
	"workmanager/web/client"
)

const (
	// A worker pauses after a local fault. The pause doubles with each consecutive fault, within these bounds.
	minFaultDelay = time.Second
	maxFaultDelay = 30 * time.Second
	// probeBytes is the size of the test write before a paused worker asks for jobs again.
	probeBytes = 64 << 10
	// If a job fills a disk that had at least sufficientFreeBytes free bytes, the job is at fault, not the worker.
	sufficientFreeBytes = 64 << 20
)

// errWorkerFault marks an error of this machine. The job is released without using up a retry.
var errWorkerFault = fmt.Errorf("%w because of a fault of this worker", exec.ErrRelease)

func workerFault(err error) error { return fmt.Errorf("%w: %w", errWorkerFault, err) }

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

func isNoSpace(err error) bool { return isAny(err, syscall.ENOSPC, syscall.EDQUOT) }

// isMachineError reports whether err comes from a damaged disk or an exhausted system resource.
func isMachineError(err error) bool {
	return isAny(err, syscall.EIO, syscall.EROFS, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EAGAIN)
}

// isStorageError reports whether writing a job's files has failed for a reason other than their names.
func isStorageError(err error) bool {
	if _, ok := errors.AsType[*os.PathError](err); !ok { // a network error, for example
		return false
	}
	return isNoSpace(err) || isMachineError(err) || isAny(err, os.ErrNotExist, os.ErrPermission)
}

var noSpaceText = lazyregexp.New(`(?i)no space left|ENOSPC|quota exceeded|disk (?:is )?full`)

// workspace is a worker's temporary directory, with the file cache and the pause after a fault. It
// is safe for concurrent use.
type workspace struct {
	mu       sync.Mutex // guards the rest, and is held while the directory is repaired
	dir      string     // holds the directories of jobs
	remove   func()
	files    *fileCache
	delay    time.Duration // the latest pause; 0 after a job without a fault
	resumeAt time.Time     // zero unless the worker is paused
}

// create replaces the directory with an empty directory. Unless s is new, s.mu is held.
func (s *workspace) create() error {
	dir, remove, err := exec.MakeWorkDir(os.TempDir())
	if err != nil {
		return err
	}
	if s.remove != nil {
		s.remove()
	}
	s.dir, s.remove = dir, remove
	s.files = &fileCache{dir: filepath.Join(dir, "files"), max: maxCacheBytes, files: map[jobs.Value]*cachedFile{}}
	return nil
}

func (s *workspace) current() (dir string, files *fileCache) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dir, s.files
}

// pause stops the worker from asking for jobs after a fault, and returns the length of the pause.
func (s *workspace) pause() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resumeAt.IsZero() { // several slots may meet the same fault
		s.extendPause()
	}
	return s.delay
}

func (s *workspace) extendPause() {
	s.delay = min(max(2*s.delay, minFaultDelay), maxFaultDelay)
	s.resumeAt = time.Now().Add(s.delay)
}

func (s *workspace) resetDelay() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resumeAt.IsZero() {
		s.delay = 0
	}
}

// awaitUsable waits until a pause is over and the directory is writable, or until ctx is done.
// onFault is called for each failed probe.
func (s *workspace) awaitUsable(ctx context.Context, onFault func(error, time.Duration)) {
	for {
		s.mu.Lock()
		if !s.resumeAt.IsZero() && time.Until(s.resumeAt) <= 0 {
			if err := s.repair(); err != nil {
				s.extendPause()
				onFault(err, s.delay)
			} else {
				s.resumeAt = time.Time{}
			}
		}
		resumeAt := s.resumeAt
		s.mu.Unlock()
		if resumeAt.IsZero() || ctxtime.Sleep(ctx, time.Until(resumeAt)) != nil {
			return
		}
	}
}

// repair empties the cache, recreates a deleted directory, and writes a test file.
func (s *workspace) repair() error {
	s.files.evictUnused()
	if isDeleted(s.dir) {
		if err := s.create(); err != nil {
			return err
		}
	}
	probe := filepath.Join(s.dir, "probe")
	defer os.Remove(probe) //nolint:errcheck // the next probe overwrites the file
	return os.WriteFile(probe, make([]byte, probeBytes), 0o600)
}

func isDeleted(dir string) bool {
	_, err := os.Stat(dir)
	return errors.Is(err, os.ErrNotExist)
}

// hasSpace reports whether a directory has at least n free bytes, or its free space is unknown.
func hasSpace(dir string, n int64) bool {
	volume, err := disk.Stat(dir)
	return err != nil || volume.Total == 0 || volume.Free >= n
}

// classifyMachineFault wraps the error of a program in errWorkerFault if the machine is the cause. If the
// disk was full, removeJobDir is called first, to measure how much space the job had.
func classifyMachineFault(err error, workDir string, removeJobDir func()) error {
	if errors.Is(err, client.ErrFinal) {
		return err
	}
	f, isFailure := errors.AsType[*exec.Failure](err)
	reportsNoSpace := isFailure && noSpaceText.Match(f.Stderr)
	ranOutOfSpace := isNoSpace(err) || reportsNoSpace || !hasSpace(workDir, probeBytes)
	if ranOutOfSpace {
		removeJobDir()
	}
	switch {
	case isDeleted(workDir):
		return workerFault(fmt.Errorf("%s was deleted: %w", workDir, err))
	case ranOutOfSpace && !hasSpace(workDir, sufficientFreeBytes):
		return workerFault(fmt.Errorf("%s is full: %w", workDir, err))
	case isMachineError(err), !isFailure && isStorageError(err) && !isNoSpace(err):
		return workerFault(err)
	}
	return err
}
