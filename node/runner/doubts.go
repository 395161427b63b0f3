package runner

import (
	"slices"
	"sync"
)

// maxResultWarnings bounds the warnings of one invocation.
const maxResultWarnings = 100

// resultWarnings collects the warnings that a result may be wrong or incomplete. It is safe for concurrent use.
type resultWarnings struct {
	observer Observer

	mu   sync.Mutex // guards list
	list []string
}

func (d *resultWarnings) warn(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case len(d.list) > maxResultWarnings || slices.Contains(d.list, text):
		return
	case len(d.list) == maxResultWarnings:
		text = "further warnings about results are omitted"
	}
	d.list = append(d.list, text)
	d.observer.Warn(text)
}

// warnLast adds a warning that sums up a run. Such a warning is exempt from maxResultWarnings.
func (d *resultWarnings) warnLast(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list = append(d.list, text)
	d.observer.Warn(text)
}

func (d *resultWarnings) all() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.list)
}
