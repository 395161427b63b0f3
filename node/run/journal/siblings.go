package journal

// Siblings returns the records of the runs at a node that have a --key and are not in scope, by Record.Key. Of several
// records it returns the first success, which describes the result at the node, or else the last one read.
// What cannot be read is missing.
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
			if s.Invocation.Key != key { // and so have the other segments of the run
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
