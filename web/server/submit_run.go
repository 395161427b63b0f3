package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// stderrTailBytes is how much stderr the error of a failed job includes.
const stderrTailBytes = 2 << 10

// jobReader reads a program job of a kind from a request. The caller must release the uploads.
type jobReader func(w http.ResponseWriter, r *http.Request, kind string) (submission, error)

// run returns the handler of a route that submits a job of the kind in the path and returns the output.
func (s *submitServer) run(read jobReader) handler {
	return func(w http.ResponseWriter, r *http.Request) error { return s.runJob(w, r, read) }
}

func (s *submitServer) runJob(w http.ResponseWriter, r *http.Request, read jobReader) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}

	p := params{r: r}
	wait := jobs.MaxWait
	if _, given := p.get("wait"); given {
		wait = p.wait()
	}
	if err := p.problems.err(); err != nil {
		return err
	}

	sub, err := read(w, r, r.PathValue("kind"))
	if err != nil {
		return err
	}
	defer releaseUploads(&sub.TaskSpec)

	out, err := s.enqueueOne(w, r, &sub)
	if err != nil {
		return err
	}

	id := out.Job.ID
	h := w.Header()
	h.Set(api.HeaderJob, id.String())
	setDurability(h, out.Durability)

	v, err := awaitEnd(s.gate, s.reader, r, id, wait)
	if err != nil {
		return err
	}
	switch {
	case !v.Ended():
		h.Set("Location", "/v1/jobs/"+id.String())
		return s.notYetError(&v, wait, sub.Group.Mode)
	case v.Rank != jobs.Completed:
		return s.jobError(r.Context(), &v)
	}

	f, err := s.tasks.Output(r.Context(), id)
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // read-only

	if err := s.transport.reserveDownload(w, r, f.Size); err != nil {
		return err
	}
	sendFile(w, r, &f)
	return nil
}

// awaitEnd returns the job when it finishes, the wait expires or the node stops.
func awaitEnd(gate *admission.Gate, reader jobFinder, r *http.Request, id jobs.ID, wait time.Duration) (jobs.View, error) {
	if wait > 0 && !gate.Stopping() {
		v, err := admission.AuthorizedPoll(gate, r, func(ctx context.Context) (jobs.View, error) { return reader.Job(ctx, id, wait) })
		if err == nil || !gate.Stopping() || jobs.CodeOf(err) == jobs.CodeAuth {
			return v, err
		}
	}
	return reader.Job(r.Context(), id, 0)
}

// notYetError returns the error for a job that is still open. Even a stop gives a 504: the job is stored, and after a 503 a
// caller without a key would submit it again.
func (s *submitServer) notYetError(v *jobs.View, wait time.Duration, mode jobs.GroupMode) error {
	cause := fmt.Sprintf("job %s is %s after %v", v.ID, v.State(), wait)
	if wait > 0 && s.gate.Stopping() {
		cause = fmt.Sprintf("this node is stopping, so it no longer waits for job %s, which is %s and will continue", v.ID, v.State())
	}

	if mode == jobs.Unique { // a unique job cannot have an idempotency key, so do not suggest one
		return jobs.Errorf(jobs.CodeNotYet, "%s. See GET /v1/jobs/%s?wait=50s", cause, v.ID)
	}
	return jobs.Errorf(jobs.CodeNotYet, "%s. Send the same request with the same Idempotency-Key to wait again, or see GET /v1/jobs/%s?wait=50s", cause, v.ID)
}

// jobError returns the error for a failed or cancelled job.
func (s *submitServer) jobError(ctx context.Context, v *jobs.View) error {
	if v.Rank == jobs.Cancelled {
		return jobs.Errorf(jobs.CodeFailed, "job %s was cancelled", v.ID)
	}
	why := fmt.Sprintf("job %s has failed: %s", v.ID, v.FailureText())
	if tail := s.stderrTail(ctx, v.ID); tail != "" {
		why += "\n" + tail
	}
	return jobs.Errorf(jobs.CodeFailed, "%s", why)
}

// stderrTail returns the end of a job's stderr, starting at a line boundary if possible, or ""
// if stderr is unavailable.
func (s *submitServer) stderrTail(ctx context.Context, id jobs.ID) string {
	f, err := s.tasks.Messages(ctx, id)
	if err != nil {
		return ""
	}
	defer f.Body.Close() //nolint:errcheck // read-only

	if _, err := f.Body.Seek(max(0, f.Size-stderrTailBytes), io.SeekStart); err != nil {
		return ""
	}
	b, err := io.ReadAll(io.LimitReader(f.Body, stderrTailBytes))
	if err != nil {
		return ""
	}

	if i := bytes.IndexByte(b, '\n'); f.Size > stderrTailBytes && i >= 0 && i < len(b)-1 {
		b = b[i+1:]
	}
	return string(bytes.ToValidUTF8(bytes.TrimSpace(b), []byte("\uFFFD")))
}
