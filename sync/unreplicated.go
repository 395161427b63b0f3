package sync

import "workmanager/jobs"

// PeerCursor returns how far the peer is known to have read this node's feed.
func (o *outbound) PeerCursor() jobs.Cursor {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.theirs
}
