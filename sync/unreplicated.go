package sync

import "workmanager/jobs"

// PeerCursor returns how far the peer is known to have read this node's feed.
func (e *Engine) PeerCursor() jobs.Cursor {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.theirs
}
