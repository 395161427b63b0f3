package web

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/auth"
)

// shownMessages is how much of the end of a program's messages is part of an error.
const shownMessages = 2 << 10

// run answers PUT /v1/run/{kind}: it submits a job and waits for its output.
func (s *Server) run(w http.ResponseWriter, r *http.Request) error {
	if err := s.acceptsUpload(r); err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	wait := jobs.MaxWait
	if _, given := p.get("wait"); given {
		wait = p.wait()
	}
	if err := p.wrong.err(); err != nil {
		return err
	}
	sub, err := s.readProgramJob(w, r, r.PathValue("kind"))
	if err != nil {
		return err
	}
	defer releaseUploads(&sub.Order)
	out, err := s.enqueueOne(r, &sub)
	if err != nil {
		return err
	}
	id := out.Job.ID
	h := w.Header()
	h.Set(api.HeaderJob, id.String())
	setDurability(h, out.Durability)
	v, err := s.await(r, id, wait)
	if err != nil {
		return err
	}
	switch {
	case !v.Ended():
		h.Set("Location", "/v1/jobs/"+id.String())
		return jobs.Errorf(jobs.CodeNotYet, "job %s is %s after %v. Send the same request with the same Idempotency-Key to wait again, or see GET /v1/jobs/%s?wait=50s", id, v.State(), wait, id)
	case v.Rank != jobs.Completed:
		return s.failure(r.Context(), &v)
	}
	f, err := s.cfg.Tasks.Output(r.Context(), id)
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // it was only read
	sendFile(w, r, &f)
	return nil
}

// await returns a job when it has ended or the wait is over. A node that stops answers at
// once.
func (s *Server) await(r *http.Request, id jobs.ID, wait time.Duration) (jobs.View, error) {
	if wait > 0 && !s.stopping() {
		v, err := pollAs(s, r, func(ctx context.Context) (jobs.View, error) { return s.cfg.Reader.Job(ctx, id, wait) })
		if err == nil || !s.stopping() || jobs.CodeOf(err) == jobs.CodeAuth {
			return v, err
		}
	}
	return s.cfg.Reader.Job(r.Context(), id, 0)
}

// pollAs is longPoll for a handler that writes its own answer. If the credentials of the
// caller are not valid any more there is an error beside the answer, if there is one.
func pollAs[T any](s *Server, r *http.Request, ask func(context.Context) (T, error)) (T, error) {
	ctx := r.Context()
	if _, asked := auth.CallerOf(ctx); asked {
		ctx = context.WithValue(ctx, authorizedKey{}, func() bool { return s.stillAuthorized(r) })
	}
	began := time.Now()
	v, err := longPoll(ctx, s, ask)
	if time.Since(began) >= recheckInterval && !s.stillAuthorized(r) {
		err = errRevoked()
	}
	return v, err
}

// failure returns the error for a job that was waited for and has no output.
func (s *Server) failure(ctx context.Context, v *jobs.View) error {
	if v.Rank == jobs.Cancelled {
		return jobs.Errorf(jobs.CodeFailed, "job %s was cancelled", v.ID)
	}
	why := fmt.Sprintf("job %s has failed: %s", v.ID, v.Err)
	if said := s.lastMessages(ctx, v.ID); said != "" {
		why += "\n" + said
	}
	return jobs.Errorf(jobs.CodeFailed, "%s", why)
}

// lastMessages returns the end of what the program of a job said, in whole lines if it
// has any, "" if that is not known.
func (s *Server) lastMessages(ctx context.Context, id jobs.ID) string {
	f, err := s.cfg.Tasks.Messages(ctx, id)
	if err != nil {
		return ""
	}
	defer f.Body.Close() //nolint:errcheck // it was only read
	if _, err := f.Body.Seek(max(0, f.Size-shownMessages), io.SeekStart); err != nil {
		return ""
	}
	b, err := io.ReadAll(io.LimitReader(f.Body, shownMessages))
	if err != nil {
		return ""
	}
	if i := bytes.IndexByte(b, '\n'); f.Size > shownMessages && i >= 0 && i < len(b)-1 {
		b = b[i+1:]
	}
	return string(bytes.ToValidUTF8(bytes.TrimSpace(b), []byte("\uFFFD")))
}
