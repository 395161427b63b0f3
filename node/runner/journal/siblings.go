package journal

// Siblings returns, by Record.Key, the records of the other runs at a node that have the given --key. If a job has several
// records it picks the first success, which describes the result at the node, or else the last one read. It skips what
// cannot be read.
func Siblings(state, scope, key string) map[string]*Record {
	records := map[string]*Record{}
	add := func(r *Record) {
		known := records[r.Key]
		isFirstSuccess := r.State == Done && known != nil && r.Time.Before(known.Time)
		if known == nil || known.State != Done || isFirstSuccess {
			records[r.Key] = r
		}
	}

	scopes, _ := Scopes(state)
	for _, other := range scopes {
		if other == scope || IsKeyScope(other) {
			continue
		}

		segments, _ := ScopeSegments(state, other)
		for _, s := range segments {
			if s.ReadInvocation() != nil || s.Invocation == nil {
				continue
			}
			if s.Invocation.Key != key { // all segments of a run have the same key
				break
			}

			_, _ = s.Read(0, func(e Entry) error {
				if r := e.Record; r != nil && r.Key != "" {
					r.Source = s
					add(r)
				}
				return nil
			})
		}
	}
	return records
}
