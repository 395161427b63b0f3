package keys

import (
	"fmt"
	"os"
	"slices"

	"workmanager/jobs/lib/durable"
)

// lock waits for an exclusive lock on directories of certificates and tokens, so concurrent updates are
// not lost. Readers need no lock, since files are replaced atomically.
func lock(folders ...string) (unlock func(), err error) {
	var held []*os.File
	unlock = func() {
		for _, f := range held {
			_ = f.Close() // releases the lock
		}
	}
	for _, name := range slices.Sorted(slices.Values(folders)) { // a fixed order avoids deadlock
		f, err := os.Open(name)
		if err != nil {
			unlock()
			return nil, err
		}
		held = append(held, f)
		if err := durable.Lock(f); err != nil {
			unlock()
			return nil, fmt.Errorf("lock %s: %w", name, err)
		}
	}
	return unlock, nil
}
