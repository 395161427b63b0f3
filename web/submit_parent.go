package web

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
		parents, err := readParents(r)
		if err != nil {
			return err
		}
		if len(parents) == 1 {
			r = r.WithContext(jobs.WithParent(r.Context(), parents[0]))
		}
		return next(w, r)
	}
}

// readParents reads the header api.HeaderParent. An empty element of its list gives the zero ID.
func readParents(r *http.Request) (parents []jobs.ID, err error) {
	header := r.Header.Get(api.HeaderParent)
	if header == "" {
		return nil, nil
	}

	for text := range strings.SplitSeq(header, ",") {
		var id jobs.ID
		text = strings.TrimSpace(text)
		if text != "" {
			id, err = jobs.ParseID(text)
		}
		if err != nil {
			return nil, jobs.Invalid("header", api.HeaderParent, "type_error.uuid", "%q is not the ID of a job", jobs.Clip(text))
		}
		parents = append(parents, id)
	}
	return parents, nil
}
