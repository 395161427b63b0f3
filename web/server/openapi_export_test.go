package server

// Patterns returns the patterns of the route table, for the tests that hold it
// to openapi.yaml.
func (s *Server) Patterns() []string {
	var p []string
	for _, r := range s.routes {
		p = append(p, r.pattern)
	}
	return p
}

// QueryParams returns the query parameters that a route accepts without a warning or an error.
func (s *Server) QueryParams(pattern string) []string {
	for _, r := range s.routes {
		if r.pattern == pattern {
			return r.query.names
		}
	}
	return nil
}
