package run

import (
	"slices"
	"sync"
)

// maxDoubts bounds the warnings of one invocation.
const maxDoubts = 100

// doubts collects the warnings that a result may be wrong or incomplete. It is safe for concurrent use.
type doubts struct {
	observer Observer

	mu   sync.Mutex // guards list
	list []string
}

func (d *doubts) warn(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case len(d.list) > maxDoubts || slices.Contains(d.list, text):
		return
	case len(d.list) == maxDoubts:
		text = "further warnings about results are omitted"
	}
	d.list = append(d.list, text)
	d.observer.Warn(text)
}

func (d *doubts) all() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.list)
}
