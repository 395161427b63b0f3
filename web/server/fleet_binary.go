package server

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/metrics"
)

// Programs provides the worker binary for instances, by architecture. It is safe for concurrent use.
type Programs interface {
	// Program returns the binary for amd64 or arm64, or a *jobs.Error that explains why this node has none.
	Program(arch string) (Program, error)
}

// Program is a build of the workmanager binary, with its size in bytes and its SHA-256 in hexadecimal.
type Program struct {
	io.ReaderAt
	Size   int64
	SHA256 string
}

// maxBinaryDownloads bounds the concurrent downloads of all callers, since the route needs no
// authentication.
const maxBinaryDownloads = 16

// binaryRetryAfter is the Retry-After of a download refused by maxBinaryDownloads: about the time of one download.
const binaryRetryAfter = 2 * time.Second

// binaryServer serves the worker binary.
type binaryServer struct {
	programs  Programs
	downloads atomic.Int64 // downloads in progress
	metrics   *metrics.Exporter
}

// serveBinary serves GET /worker/binary/{arch} without authentication: an instance downloads the binary
// before having a credential, and the binary is public.
func (s *binaryServer) serveBinary(w http.ResponseWriter, r *http.Request) error {
	arch := r.PathValue("arch")
	if arch != "amd64" && arch != "arm64" {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: no such binary; use amd64 or arm64", jobs.Clip(r.URL.Path))
	}

	if n := s.downloads.Add(1); n > maxBinaryDownloads && r.Method != http.MethodHead {
		s.downloads.Add(-1)
		s.metrics.CountBinaryRequest(arch, http.StatusServiceUnavailable)
		return jobs.Errorf(jobs.CodeBusy, "%d downloads of the binary are in progress, which is the limit", maxBinaryDownloads).Retry(binaryRetryAfter)
	}
	defer s.downloads.Add(-1)

	p, err := s.programs.Program(arch)
	if err != nil {
		response, _ := problemOf(err)
		s.metrics.CountBinaryRequest(arch, response.Status)
		return err
	}

	h := w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", `attachment; filename="workmanager-linux-`+arch+`"`)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", `"`+p.SHA256+`"`)
	if !isSingleRange(r.Header.Values("Range"), p.Size) {
		r.Header.Del("Range") // servers may ignore Range
	}

	out := &deadlineWriter{ResponseWriter: w, rc: responseController(w)}
	http.ServeContent(out, r, "", time.Time{}, io.NewSectionReader(p, 0, p.Size))
	s.metrics.CountBinaryRequest(arch, out.status)
	s.metrics.CountBinaryBytes(arch, out.n)
	return nil
}

// isSingleRange reports whether the Range header requests exactly one range that is satisfiable for a file of that
// size. Multiple ranges would only add cost.
func isSingleRange(given []string, size int64) bool {
	if len(given) != 1 {
		return false
	}
	spec, ok := strings.CutPrefix(given[0], "bytes=")
	first, last, two := strings.Cut(spec, "-")
	if !ok || !two || strings.Contains(spec, ",") {
		return false
	}

	if first == "" {
		n, err := strconv.ParseInt(last, 10, 64)
		return err == nil && n > 0
	}

	from, err := strconv.ParseInt(first, 10, 64)
	if err != nil || from < 0 || from >= size {
		return false
	}

	if last == "" {
		return true
	}
	to, err := strconv.ParseInt(last, 10, 64)
	return err == nil && to >= from
}

// deadlineWriter sets a deadline for each write of a long response, and counts the bytes. It deliberately
// lacks ReadFrom, which would send a whole file in a single write, under one deadline.
type deadlineWriter struct {
	http.ResponseWriter
	rc     *http.ResponseController
	status int
	n      int64
}

func (w *deadlineWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *deadlineWriter) Write(p []byte) (int, error) {
	_ = w.rc.SetWriteDeadline(time.Now().Add(replyTimeout)) // not supported in tests without a connection
	n, err := w.ResponseWriter.Write(p)
	w.n += int64(n)
	return n, err
}
