package server

import (
	"context"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// Blobs (job inputs and outputs) are untrusted, yet served from the dashboard's origin, where the browser
// sends the session cookie. To prevent script execution, downloads are attachments with a safe
// media type and a sandbox policy.

// safeMediaTypes are types that browsers never treat as a page, script or style sheet, given
// nosniff. Other types, such as HTML, SVG, XML, PDF and JavaScript, are sent as octetStream.
var safeMediaTypes = map[string]bool{
	"text/plain": true, "text/csv": true, "application/json": true, "application/x-ndjson": true,
	"application/zip": true, "application/gzip": true, "application/zstd": true, "application/x-tar": true,
	"image/png": true, "image/jpeg": true, "image/gif": true, "image/webp": true, "image/avif": true, "image/bmp": true, "image/tiff": true,
}

const octetStream = "application/octet-stream"

// safeMediaType returns the Content-Type for a blob with the declared type.
func safeMediaType(declared string) string {
	media, params, err := mime.ParseMediaType(declared)
	if err != nil || !safeMediaTypes[media] && !strings.HasPrefix(media, "audio/") && !strings.HasPrefix(media, "video/") {
		return octetStream
	}
	if strings.EqualFold(params["charset"], "utf-8") {
		return media + "; charset=utf-8"
	}
	return media
}

// contentDisposition returns an attachment Content-Disposition with the base of name (RFC 6266).
func contentDisposition(name string) string {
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
	plain := strings.Map(func(r rune) rune { // fallback for clients without filename* support
		if r > 0x7E || strings.ContainsRune(`"%\`, r) {
			return '_'
		}
		return r
	}, name)
	value := `attachment; filename="` + plain + `"`
	if plain != name {
		value += "; filename*=UTF-8''" + percentEncode(name)
	}
	return value
}

// percentEncode escapes everything except letters, digits and - . _ ~.
func percentEncode(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// headerValue returns s, percent-encoded if s contains "%" or anything but visible ASCII.
func headerValue(s string) string {
	if strings.IndexFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == '%' }) < 0 {
		return s
	}
	return percentEncode(s)
}

func setFileHeaders(h http.Header, f *jobs.File) {
	h.Set("Content-Type", safeMediaType(f.Type))
	h.Set("Content-Disposition", contentDisposition(f.Name))
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin") // other sites cannot embed the file
	h.Set("Cache-Control", "private, no-cache")
	h.Set("ETag", `"`+f.Sum.String()+`"`)
}

// sendFile writes all of f and reports whether the client was still connected at the end.
func sendFile(w http.ResponseWriter, r *http.Request, f *jobs.File) bool {
	setFileHeaders(w.Header(), f)
	w.Header().Set("Content-Length", strconv.FormatInt(f.Size, 10))
	out := &deadlineWriter{ResponseWriter: w, rc: responseController(w)}
	out.WriteHeader(http.StatusOK)
	// Check the connection before the last byte, after which a client may disconnect at once.
	n, err := io.Copy(out, io.LimitReader(f.Body, f.Size-1))
	if err != nil || r.Context().Err() != nil {
		return false
	}
	last, err := io.Copy(out, io.LimitReader(f.Body, f.Size-n))
	if err != nil {
		return false
	}
	if n+last < f.Size { // truncated on disk; the response must not look complete
		panic(http.ErrAbortHandler)
	}
	return flushResponse(out.rc)
}

// fileOpener opens a job's input, output or stderr.
type fileOpener func(Tasks, context.Context, jobs.ID) (jobs.File, error)

// jobFile returns a handler that downloads a job's input or stderr. The argument "name" is what
// error messages call the file.
func (s *blobServer) jobFile(name string, open fileOpener) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		p := params{r: r}
		id, err := p.id()
		if err != nil {
			return err
		}

		f, err := s.openJobFile(r, id, name, open, 0)
		if err != nil {
			return err
		}
		defer f.Body.Close() //nolint:errcheck // read-only
		return s.transport.serveFile(w, r, &f)
	}
}

// output serves GET /v1/jobs/{id}/output. With the header "Prefer: wait=SECONDS", it waits for the job's end.
func (s *blobServer) output(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	id, err := p.id()
	if err != nil {
		return err
	}

	f, ok := s.tasks.LocalOutput(r.Context(), id)
	if !ok {
		seconds, _ := strconv.ParseUint(preference(r, "wait"), 10, 16) // 0 if invalid; the reader bounds the wait
		f, err = s.openJobFile(r, id, "output", Tasks.Output, time.Duration(seconds)*time.Second)
	}
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // read-only
	return s.transport.serveFile(w, r, &f)
}

// openJobFile waits up to wait for a job's end, and then opens one of its files.
func (s *blobServer) openJobFile(r *http.Request, id jobs.ID, name string, open fileOpener, wait time.Duration) (jobs.File, error) {
	v, err := awaitEnd(s.gate, s.reader, r, id, wait)
	if err != nil {
		return jobs.File{}, err
	}
	if v.Kind == "" {
		return jobs.File{}, jobs.Errorf(jobs.CodeNoRoute, "job %s is a hash job and has no %s; GET /v1/jobs/%s returns its value", id, name, id)
	}
	return open(s.tasks, r.Context(), id)
}

// dropOutput serves DELETE /v1/jobs/{id}/output and returns the updated job.
func (s *blobServer) dropOutput(ctx context.Context, req jobIDRequest) (api.Job, error) {
	if s.gate.Stopping() {
		return api.Job{}, errStopping()
	}
	v, err := s.reader.Job(ctx, req.id, 0)
	if err != nil {
		return api.Job{}, err
	}
	if err := s.pair.Behind(); err != nil && v.Rank != jobs.Completed { // the job may have completed at the peer
		return api.Job{}, err
	}
	if v.Rank != jobs.Completed || v.Task == nil {
		return api.Job{}, jobs.Errorf(jobs.CodeNotCompleted, "job %s has no output: it is not a completed program job", v.ID)
	}
	if _, err := s.tasks.DropOutputs(ctx, []jobs.ID{req.id}); err != nil {
		return api.Job{}, err
	}
	if v, err = s.reader.Job(ctx, req.id, 0); err != nil {
		return api.Job{}, err
	}
	return wire.JobOf(v), nil
}

// Limits of POST /v1/outputs/drop.
const (
	maxDrops    = 1000
	maxDropBody = 64 << 10
)

// dropOutputs serves POST /v1/outputs/drop.
func (s *blobServer) dropOutputs(ctx context.Context, req api.Drop) (api.Dropped, error) {
	if s.gate.Stopping() {
		return api.Dropped{}, errStopping()
	}
	if len(req.IDs) > maxDrops {
		return api.Dropped{}, jobs.Invalid("body", "ids", "value_error.list.max_items", "has %d items, at most %d are allowed", len(req.IDs), maxDrops)
	}
	ids := make([]jobs.ID, len(req.IDs))
	for i, text := range req.IDs {
		id, err := jobs.ParseID(text)
		if err != nil {
			return api.Dropped{}, err
		}
		ids[i] = id
	}
	n, err := s.tasks.DropOutputs(ctx, ids)
	return api.Dropped{Dropped: n}, err
}
