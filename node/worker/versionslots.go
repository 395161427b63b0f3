package worker

import (
	"slices"
	"sync"
)

// versionSlots makes the versions of a handler program share the newest one's slots, so that a deploy beside long
// jobs adds none. It is safe for concurrent use. The zero value is ready.
type versionSlots struct {
	mu       sync.Mutex        // guards versions
	versions []*handlerVersion // those that may run jobs, in the order of their starts
}

// add must be called before v starts.
func (s *versionSlots) add(v *handlerVersion) {
	s.mu.Lock()
	s.versions = append(s.versions, v)
	s.mu.Unlock()

	s.update()
}

// remove stops counting the jobs of v.
func (s *versionSlots) remove(v *handlerVersion) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.versions = slices.DeleteFunc(s.versions, func(other *handlerVersion) bool { return other == v })
}

// update reserves in each version the slots that its predecessors use. Call it after a version has stopped, and after
// a job of a stopped version has ended.
func (s *versionSlots) update() {
	s.mu.Lock()
	defer s.mu.Unlock()

	running := map[string]int{}   // jobs of stopped versions, by program
	isServed := map[string]bool{} // whether a version of the program may still start jobs
	for _, v := range s.versions {
		switch {
		case v.isStopped():
			running[v.Name] += v.pool.Running()
		case isServed[v.Name]:
			v.pool.Reserve(v.Slots)
		default:
			v.pool.Reserve(running[v.Name])
			isServed[v.Name] = true
		}
	}
}
