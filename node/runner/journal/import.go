package journal

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// StagingPrefix begins the name of a directory in the state directory in which an import builds segments.
const StagingPrefix = "import-"

// Publish closes a segment that was created in a staging directory, and moves it atomically into the state
// directory. A segment with the same time and source is published only once.
func (w *Writer) Publish(state, source string) error {
	err := w.Sync()
	w.Close()
	if err != nil {
		return err
	}
	sum := sha256.Sum256([]byte(source))
	published := newSegment(state, w.Scope, fmt.Sprintf("%s-%x", w.Invocation.Time.UTC().Format(nameLayout), sum[:4]))
	scope := filepath.Dir(published.Dir)
	if err := errors.Join(os.MkdirAll(scope, 0o700), markFormat(state)); err != nil {
		return err
	}
	if err := os.Rename(w.Dir, published.Dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncPaths([]string{published.Dir, scope, filepath.Dir(scope), state})
}
