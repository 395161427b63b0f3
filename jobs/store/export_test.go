package store

import "database/sql"

// LimitCache empties the writer's cache, and limits it to a few rows.
func (s *Store) LimitCache() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.w.rows.cache)
	s.w.rows.cacheLimit = 3
}

// ReadPool returns the pool of read connections.
func (s *Store) ReadPool() *sql.DB { return s.read }
