package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lib/durable"
)

// Format is the version of the state directory's layout. The first format had no file "format".
const Format = 2

// The names of files. See the package comment.
const (
	formatName  = "format"
	pausedName  = "paused"
	runsName    = "runs"
	historyName = "history"
	resultsName = "results"
	controlName = "control"
	journalName = "journal"
	outputsName = "outputs"
	liveName    = "live"
	fenceName   = "fence"

	outputPrefix   = "output-"
	logPrefix      = "log-"
	keyScopePrefix = "key-"
)

// FormatError is returned for a state directory of a later release.
type FormatError struct {
	Dir    string
	Format int
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("the state directory %s has format %d, and this build reads up to format %d; upgrade workmanager, or set XDG_STATE_HOME to another directory",
		e.Dir, e.Format, Format)
}

// CheckFormat returns a *FormatError if a later release has written the state directory.
func CheckFormat(state string) error {
	text, _ := os.ReadFile(filepath.Join(state, formatName)) // a new directory has none
	if format, _ := strconv.Atoi(strings.TrimSpace(string(text))); format > Format {
		return &FormatError{state, format}
	}
	return nil
}

// markFormat records the format, unless it is recorded already.
func markFormat(state string) error {
	name := filepath.Join(state, formatName)
	if Stat(name).Size > 0 {
		return nil
	}
	return os.WriteFile(name, fmt.Appendln(nil, Format), 0o600)
}

// KeyScope returns the scope that all local runs with one --key share. hash derives from the key, and is the part of the
// runs' tags after "~".
func KeyScope(hash string) string { return keyScopePrefix + hash }

// IsKeyScope reports whether a scope belongs to a --key.
func IsKeyScope(scope string) bool { return strings.HasPrefix(scope, keyScopePrefix) }

func scopeDir(state, scope string) string {
	if scope == "" {
		return filepath.Join(state, historyName)
	}
	return filepath.Join(state, runsName, scope)
}

// listDirs returns the sorted names of the subdirectories of dir, which need not exist.
func listDirs(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// Scopes returns the scopes of all unfinished runs and keys.
func Scopes(state string) ([]string, error) { return listDirs(filepath.Join(state, runsName)) }

// ScopeSegments returns the segments of a scope, oldest first. The scope "" is the history.
func ScopeSegments(state, scope string) ([]*Segment, error) {
	names, err := listDirs(scopeDir(state, scope))
	segments := make([]*Segment, len(names))
	for i, name := range names {
		segments[i] = newSegment(state, scope, name)
	}
	return segments, err
}

// Segments returns the segments of all scopes and of the history, oldest first.
func Segments(state string) (all []*Segment, _ error) {
	if err := CheckFormat(state); err != nil {
		return nil, err
	}
	scopes, err := Scopes(state)
	if err != nil {
		return nil, err
	}
	for _, scope := range append(scopes, "") { // list the history last, so that a segment that moves there meanwhile is found
		segments, err := ScopeSegments(state, scope)
		if err != nil {
			return nil, err
		}
		all = append(all, segments...)
	}
	slices.SortFunc(all, func(a, b *Segment) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Scope, b.Scope)) })
	return slices.CompactFunc(all, func(a, b *Segment) bool { return a.Name == b.Name }), nil
}

// Disposal is what happens to the segments of a run that nothing will resume.
type Disposal int

const (
	KeepSmallOutputs Disposal = iota // move them to the history without their large outputs
	KeepRecords                      // move them to the history without any output
	KeepNothing
)

// Retire moves or deletes segments of one scope, in the given order, and removes the scope if it is then empty.
func Retire(segments []*Segment, how Disposal) error {
	if len(segments) == 0 {
		return nil
	}
	state, dir := segments[0].state, filepath.Dir(segments[0].Dir)
	for _, s := range segments {
		if err := s.retire(how); err != nil && !errors.Is(err, fs.ErrNotExist) { // another invocation may be retiring it too
			return fmt.Errorf("forget the run: %w", err)
		}
	}
	if rest, err := listDirs(dir); err == nil && len(rest) == 0 {
		_ = os.Remove(filepath.Join(dir, controlName)) // usually absent
		if os.Remove(dir) == nil {
			dir = filepath.Join(state, runsName)
		}
	}
	if err := durable.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget the run: %w", err)
	}
	return nil
}

func (s *Segment) retire(how Disposal) error {
	switch how {
	case KeepNothing:
		return s.Remove()
	case KeepRecords:
		s.RemoveOutputs()
	default:
		s.removeFiles(outputPrefix)
	}
	moved := newSegment(s.state, "", s.Name)
	err := os.MkdirAll(filepath.Dir(moved.Dir), 0o700)
	if err == nil {
		err = os.Rename(s.Dir, moved.Dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // delete it instead: a full disk must not keep a finished run resumable
		return s.Remove()
	}
	return err
}
