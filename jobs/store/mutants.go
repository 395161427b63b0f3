package store

import (
	"os"

	"workmanager/jobs"
)

// unlinkEarly deletes blob files before the commit, even if still referenced. This is a deliberate bug
// for mutation tests, the only builds in which jobs.Broken can be true.
func (w *refWriter) unlinkEarly(blobs ...jobs.Content) {
	for _, c := range blobs {
		if f, err := w.blobs.files.Open(c.Sum); err == nil {
			_, _ = os.Remove(f.Name()), f.Close() // a mutant that does no damage fails its test
		}
	}
}
