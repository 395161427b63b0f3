package programjobs

import (
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// maxTurnLists bounds a turnTable. After a list of kinds is evicted, its rotation starts again at the oldest job.
const maxTurnLists = 1024

// turnTable holds the round-robin state of each list of kinds that workers request. A waitQueue cannot hold it,
// because a queue is deleted with its last request. A turnTable is safe for concurrent use.
type turnTable struct {
	taskTable *store.TaskTable

	mu    sync.Mutex // guards lists
	lists map[turnList]*store.Turns
}

// turnList is the key of a turnTable. It includes the resources, so that small workers do not use up the turns of a
// kind's large jobs.
type turnList struct {
	jobFilter
	resources jobs.Needs
}

// of returns the round-robin state for those workers of a queue that have the given resources. It returns nil unless the
// queue is for a list of kinds, or may get a fair kind. Only the running round of the queue may use the state.
func (t *turnTable) of(q *waitQueue, resources jobs.Needs) *store.Turns {
	if !q.isList() && !t.matchesFairKind(q.kind) {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	key := turnList{q.jobFilter, resources}
	if turns := t.lists[key]; turns != nil {
		return turns
	}
	if len(t.lists) == maxTurnLists {
		for arbitrary := range t.lists {
			delete(t.lists, arbitrary)
			break
		}
	}
	t.lists[key] = &store.Turns{LabelsOnly: !q.isList()}
	return t.lists[key]
}

// matchesFairKind reports whether a request for a kind may get jobs of a fair kind. The empty kind matches all.
func (t *turnTable) matchesFairKind(kind string) bool {
	if kind == "" {
		return t.taskTable.HasFairKinds()
	}
	return t.taskTable.IsFair(kind)
}
