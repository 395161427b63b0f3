package tasks

// IdleWaiters returns the number of lease requests that sleep after a search, in queues without a round.
func (t *Tasks) IdleWaiters() (n int) {
	t.queues.mu.Lock()
	defer t.queues.mu.Unlock()
	for _, q := range t.queues.of {
		q.mu.Lock()
		if !q.isRunning {
			n += q.idle.Len()
		}
		q.mu.Unlock()
	}
	return n
}

// Queues returns the number of queues of lease requests.
func (t *Tasks) Queues() int {
	t.queues.mu.Lock()
	defer t.queues.mu.Unlock()
	return len(t.queues.of)
}
