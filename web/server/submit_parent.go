package server

import (
	"net/http"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
)

// withParent gives the submits of a request the parent that it names; see jobs.WithParent. A list of parents is left to
// batchRequest.serveJobs.
func withParent(next handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if parents := readParents(r); len(parents) == 1 {
			r = r.WithContext(jobs.WithParent(r.Context(), parents[0]))
		}
		return next(w, r)
	}
}

// readParents reads the header api.HeaderParent. An element of its list that is not an ID names no job, and gives the zero ID.
func readParents(r *http.Request) (parents []jobs.ID) {
	header := r.Header.Get(api.HeaderParent)
	if header == "" {
		return nil
	}

	for text := range strings.SplitSeq(header, ",") {
		id, err := jobs.ParseID(strings.TrimSpace(text))
		if err != nil {
			id = jobs.ID{}
		}
		parents = append(parents, id)
	}
	return parents
}
