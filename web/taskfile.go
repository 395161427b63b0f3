package web

import (
	"context"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/wire"
)

// The bytes of jobs of kinds are their users', and a browser may be told to open them
// under the origin of the dashboard, whose login it sends along. So it is to save them
// and never to run them: they are attachments, of a media type that runs nowhere, in a
// sandbox.

// harmless are the media types that an answer may have. No browser takes one of them for a
// page, a script or a style sheet, and with nosniff none guesses. All others, among them
// HTML, SVG, XML, PDF and JavaScript, are sent as application/octet-stream.
var harmless = map[string]bool{
	"text/plain": true, "text/csv": true, "application/json": true, "application/x-ndjson": true,
	"application/zip": true, "application/gzip": true, "application/zstd": true, "application/x-tar": true,
	"image/png": true, "image/jpeg": true, "image/gif": true, "image/webp": true, "image/avif": true, "image/bmp": true, "image/tiff": true,
}

const anyBytes = "application/octet-stream"

// shownType returns the media type under which a content is sent.
func shownType(said string) string {
	media, params, err := mime.ParseMediaType(said)
	if err != nil || !harmless[media] && !strings.HasPrefix(media, "audio/") && !strings.HasPrefix(media, "video/") {
		return anyBytes
	}
	if strings.EqualFold(params["charset"], "utf-8") {
		return media + "; charset=utf-8"
	}
	return media
}

// disposition tells a browser to save a file, under the last part of its name (RFC 6266).
func disposition(name string) string {
	name = name[strings.LastIndexAny(name, `/\`)+1:]
	name = strings.TrimSpace(strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsGraphic(r) {
			return '_'
		}
		return r
	}, name))
	if strings.Trim(name, ".") == "" {
		return "attachment"
	}
	plain := strings.Map(func(r rune) rune { // for what does not read filename*
		if r > 0x7E || strings.ContainsRune(`"%\`, r) {
			return '_'
		}
		return r
	}, name)
	value := `attachment; filename="` + plain + `"`
	if plain != name {
		value += "; filename*=UTF-8''" + percent(name)
	}
	return value
}

// percent encodes all but letters, digits and - . _ ~, so that any text can stand in a
// header.
func percent(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// visible returns s as the value of a header: percent-encoded if a byte of it is not
// visible ASCII, or a percent sign.
func visible(s string) string {
	if strings.IndexFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == '%' }) < 0 {
		return s
	}
	return percent(s)
}

// describeFile sets the headers of an answer whose body is a content.
func describeFile(h http.Header, f *jobs.File) {
	h.Set("Content-Type", shownType(f.Type))
	h.Set("Content-Disposition", disposition(f.Name))
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin") // nor does another site show them
	h.Set("Cache-Control", "private, no-cache")
	h.Set("ETag", `"`+f.Sum.String()+`"`)
}

// sendFile answers with the whole of a content, and reports whether all of it went out to
// a client that was still there.
func sendFile(w http.ResponseWriter, r *http.Request, f *jobs.File) bool {
	describeFile(w.Header(), f)
	w.Header().Set("Content-Length", strconv.FormatInt(f.Size, 10))
	out := &deadlineWriter{ResponseWriter: w, rc: controller(w)}
	out.WriteHeader(http.StatusOK)
	// The client is looked for before the last byte: with that one it may hang up at once.
	n, err := io.Copy(out, io.LimitReader(f.Body, f.Size-1))
	if err != nil || r.Context().Err() != nil {
		return false
	}
	last, err := io.Copy(out, io.LimitReader(f.Body, f.Size-n))
	if err != nil {
		return false
	}
	if n+last < f.Size { // it was cut on the disk, and must not look whole
		panic(http.ErrAbortHandler)
	}
	return flushed(out.rc)
}

// file returns the handler of a content of a job: what names it in errors.
func (s *Server) file(what string, open func(Tasks, context.Context, jobs.ID) (jobs.File, error)) http.Handler {
	return s.serve(func(w http.ResponseWriter, r *http.Request) error {
		p := params{r: r, limits: &s.cfg.Limits}
		id, err := p.id()
		if err != nil {
			return err
		}
		v, err := s.cfg.Reader.Job(r.Context(), id, 0)
		if err != nil {
			return err
		}
		if v.Kind == "" {
			return jobs.Errorf(jobs.CodeNoRoute, "job %s is a chain of hashes, which has no %s; GET /v1/jobs/%s has its value", id, what, id)
		}
		tasks, err := s.tasks()
		if err != nil {
			return err
		}
		f, err := open(tasks, r.Context(), id)
		if err != nil {
			return err
		}
		defer f.Body.Close() //nolint:errcheck // it was only read
		serveFile(w, r, &f)
		return nil
	})
}

// dropOutput answers DELETE /v1/jobs/{id}/output with the job, which stays.
func (s *Server) dropOutput(ctx context.Context, req oneJob) (api.Job, error) {
	tasks, err := s.tasks()
	if err != nil {
		return api.Job{}, err
	}
	if s.stopping() {
		return api.Job{}, errStopping()
	}
	v, err := s.cfg.Reader.Job(ctx, req.id, 0)
	if err != nil {
		return api.Job{}, err
	}
	if v.Rank != jobs.Completed || v.Task == nil {
		return api.Job{}, jobs.Errorf(jobs.CodeNotCompleted, "job %s has no output: only a completed job of a kind has one", v.ID)
	}
	if _, err := tasks.DropOutputs(ctx, []jobs.ID{req.id}); err != nil {
		return api.Job{}, err
	}
	if v, err = s.cfg.Reader.Job(ctx, req.id, 0); err != nil {
		return api.Job{}, err
	}
	return wire.JobOf(v), nil
}

// maxDrops bounds the jobs of POST /v1/outputs/drop.
const (
	maxDrops    = 1000
	maxDropBody = 64 << 10
)

// dropOutputs answers POST /v1/outputs/drop.
func (s *Server) dropOutputs(ctx context.Context, req api.Drop) (api.Dropped, error) {
	tasks, err := s.tasks()
	if err != nil {
		return api.Dropped{}, err
	}
	if s.stopping() {
		return api.Dropped{}, errStopping()
	}
	if len(req.IDs) > maxDrops {
		return api.Dropped{}, jobs.Invalid("body", "ids", "value_error.list.max_items", "%d jobs are named, at most %d are allowed", len(req.IDs), maxDrops)
	}
	ids := make([]jobs.ID, len(req.IDs))
	for i, id := range req.IDs {
		if ids[i], err = jobs.ParseID(id); err != nil {
			return api.Dropped{}, err
		}
	}
	n, err := tasks.DropOutputs(ctx, ids)
	return api.Dropped{Dropped: n}, err
}
