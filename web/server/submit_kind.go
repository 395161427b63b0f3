package server

import (
	"errors"
	"net/http"
	"slices"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// This file has the routes whose body is a job's input, whatever its media type.

// submitToKind serves POST /v1/kinds/{kind}/jobs.
func (s *submitServer) submitToKind(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}
	sub, err := s.readKindJob(w, r, r.PathValue("kind"))
	if err != nil {
		return err
	}
	return s.commitSubmission(w, r, &sub)
}

// readKindJob is like readProgramJob, but never parses the body.
func (s *submitServer) readKindJob(w http.ResponseWriter, r *http.Request, kind string) (sub submission, err error) {
	p := params{r: r}
	p.problems.add(jobs.CheckKind("path", kind))
	if err := s.readProgramQuery(&p, &sub, kind); err != nil {
		return sub, err
	}
	sub.Input, _, err = s.receive(w, r, upload.RawForm())
	return sub, err
}

// rawInputHint returns advice for a client that probably meant its body as the job's input, but sent it to a route
// that parses the body.
func rawInputHint(kind string) string {
	if jobs.CheckKind("path", kind) != nil {
		kind = "{kind}"
	}
	return "to send the body itself as the input, use POST /v1/kinds/" + kind + "/jobs or /v1/kinds/" + kind + "/run"
}

// withRawInputHint adds rawInputHint to an error about the contents of a body.
func withRawInputHint(err error, kind string) error {
	e, ok := errors.AsType[*jobs.Error](err)
	if !ok {
		return err
	}
	isInBody := func(p jobs.Problem) bool { return len(p.Loc) > 0 && p.Loc[0] == "body" }
	isInvalidBody := e.Code == jobs.CodeInvalid && slices.ContainsFunc(e.Problems, isInBody)
	if !isInvalidBody && !upload.IsSyntaxError(err) {
		return err
	}
	hinted := *e
	hinted.Msg += "; " + rawInputHint(kind)
	return &hinted
}
