package journal

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// The private node controls runs through small files, which it replaces atomically. A run checks them
// before it starts a program, and several times a second.

// Pause is the part of the private node's queue that is paused.
type Pause struct {
	All bool `json:"all,omitempty"`
	// Kinds has names of kinds. Pausing NAME pauses NAME@VERSION too.
	Kinds []string `json:"kinds,omitempty"`
}

// Control has the private node's requests to the invocations of a scope.
type Control struct {
	CancelledJobs []jobs.ID `json:"cancelled_jobs,omitempty"`
	// CancelledSegments names the invocations that must stop.
	CancelledSegments []string `json:"cancelled_segments,omitempty"`
	// Watched has the jobs whose live logs a user follows.
	Watched []jobs.ID `json:"watched,omitempty"`
}

// LiveLog has the latest bytes of the streams of an attempt.
type LiveLog struct {
	// Sequence identifies the attempt, and increases with each program that the invocation starts.
	Sequence int64      `json:"sequence"`
	Stdout   LiveStream `json:"stdout"`
	Stderr   LiveStream `json:"stderr"`
	HasEnded bool       `json:"ended,omitempty"`
}

// LiveStream holds the most recent bytes of stdout or stderr.
type LiveStream struct {
	Offset int64  `json:"offset"` // position of Data in the stream
	Data   []byte `json:"data,omitempty"`
	Note   string `json:"note,omitempty"` // why the stream is absent
}

// Watcher reads a control file whenever it has changed. It is not safe for concurrent use.
type Watcher[T any] struct {
	path    string
	version disk.Stamp
	value   T
}

// WatchPause returns a Watcher for the pause.
func WatchPause(state string) *Watcher[Pause] {
	return &Watcher[Pause]{path: filepath.Join(state, pausedName)}
}

// WatchControl returns a Watcher for the control file of a scope.
func WatchControl(state, scope string) *Watcher[Control] {
	return &Watcher[Control]{path: filepath.Join(scopeDir(state, scope), controlName)}
}

// Read returns the file's content, and whether it differs from the last call's. A missing file has the zero
// value. If the file cannot be read, the last value stays.
func (w *Watcher[T]) Read() (value T, isChanged bool) {
	version, err := disk.StampOfTarget(w.path)
	if err != nil && err != unix.ENOENT {
		return w.value, false
	}
	if version == w.version {
		return w.value, false
	}
	if err := readJSON(w.path, &value); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return w.value, false
	}
	w.version, w.value = version, value
	return value, true
}

func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.WriteFile(path, text)
}

// Holds reports whether jobs of the given kind are paused.
func (p Pause) Holds(kind string) bool {
	return p.All || slices.ContainsFunc(p.Kinds, func(paused string) bool {
		return kind == paused || strings.HasPrefix(kind, paused+"@")
	})
}

// WritePause replaces the pause.
func WritePause(state string, p Pause) error { return writeJSON(filepath.Join(state, pausedName), p) }

// WriteControl replaces the control file of a scope, and does nothing if the scope has ended.
func WriteControl(state, scope string, c Control) error {
	if err := writeJSON(filepath.Join(scopeDir(state, scope), controlName), c); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// WriteLiveLog replaces the live log of a job.
func (s *Segment) WriteLiveLog(id jobs.ID, l LiveLog) error {
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	path := s.path(logPrefix + id.String())
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// ReadLiveLog returns the live log of a job that is or was watched.
func (s *Segment) ReadLiveLog(id jobs.ID) (l LiveLog, err error) {
	err = readJSON(s.path(logPrefix+id.String()), &l)
	return l, err
}

// HasLiveLog reports whether a job has a live log.
func (s *Segment) HasLiveLog(id jobs.ID) bool { return Stat(s.path(logPrefix + id.String())).Exists() }

// RemoveLiveLog deletes the live log of a job, if any.
func (s *Segment) RemoveLiveLog(id jobs.ID) { _ = os.Remove(s.path(logPrefix + id.String())) }
