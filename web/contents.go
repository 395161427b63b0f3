package web

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// contentsPath is the prefix of the URLs of blobs: uploaded files, named by their hash.
const contentsPath = "/v1/contents/"

func (p *params) blobHash() jobs.Value {
	v := p.r.PathValue("sha512")
	sum, err := jobs.ParseValue(v)
	if err != nil {
		p.wrong.add(jobs.Invalid("path", "sha512", "value_error.str", "%q is not a SHA-512 of 128 hexadecimal digits, as sha512sum prints it", jobs.Clip(v)))
	}
	return sum
}

// putContent serves PUT /v1/contents/{sha512}, which uploads a file for later jobs.
func (s *Server) putContent(w http.ResponseWriter, r *http.Request, tasks Tasks) error {
	if err := s.acceptsUpload(r); err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	sum := p.blobHash()
	if err := p.wrong.err(); err != nil {
		return err
	}
	b, err := s.openBody(w, r, s.cfg.Limits.InputBytes)
	if err != nil {
		return s.overInput(err)
	}
	defer b.Close()
	held, err := tasks.Receive(r.Context(), b)
	if err != nil {
		return s.overInput(err)
	}
	defer held.Release()
	if got := held.Content(); got.Sum != sum {
		return jobs.Invalid("body", "data", "value_error.const", "SHA-512 mismatch: the body (%d bytes) hashes to %s..., but the path has %s...; send the file with curl -T or --data-binary (-d and -F change the bytes)", got.Size, got.Sum.String()[:16], sum.String()[:16])
	}
	if err := s.recheck(r); err != nil {
		return err
	}
	if err := tasks.Keep(r.Context(), held); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// hasContent serves HEAD /v1/contents/{sha512}, which like an upload extends the blob's lifetime.
func (s *Server) hasContent(w http.ResponseWriter, r *http.Request, tasks Tasks) error {
	p := params{r: r, limits: &s.cfg.Limits}
	sum := p.blobHash()
	if err := p.wrong.err(); err != nil {
		return err
	}
	held, err := tasks.Hold(r.Context(), sum)
	if jobs.CodeOf(err) == jobs.CodeNotUploaded {
		return jobs.Errorf(jobs.CodeNotFound, "%v", err)
	}
	if err != nil {
		return err
	}
	defer held.Release()
	if err := tasks.Keep(r.Context(), held); err != nil {
		return err
	}
	w.Header().Set("Content-Length", strconv.FormatInt(held.Content().Size, 10))
	w.WriteHeader(http.StatusOK)
	return nil
}

// leasedFile serves GET /v1/leases/{lease}/files/{sha512}: a worker downloads a job's attached file.
func (s *Server) leasedFile(w http.ResponseWriter, r *http.Request, tasks Tasks) error {
	p := params{r: r, limits: &s.cfg.Limits}
	sum := p.blobHash()
	if err := p.wrong.err(); err != nil {
		return err
	}
	f, err := tasks.File(r.Context(), r.PathValue("lease"), sum)
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // read-only
	return s.serveFile(w, r, &f)
}

// serveFile writes a blob, or the requested range.
func (s *Server) serveFile(w http.ResponseWriter, r *http.Request, f *jobs.File) error {
	if err := s.reserveDownload(w, r, f.Size); err != nil {
		return err
	}
	setFileHeaders(w.Header(), f)
	if !oneRange(r.Header.Values("Range"), f.Size) {
		r.Header.Del("Range") // servers may ignore Range
	}
	http.ServeContent(&deadlineWriter{ResponseWriter: w, rc: controller(w)}, r, "", time.Time{}, f.Body)
	return nil
}

// holdFiles pins a job's attached files, which the submitter has uploaded and names by hash.
func (s *Server) holdFiles(ctx context.Context, o *submission) error {
	for _, f := range o.fileRefs {
		if err := jobs.CheckPath("body", f.Path); err != nil {
			return err
		}
		sum, err := jobs.ParseValue(f.SHA512)
		if err != nil {
			return jobs.Invalid("body", "files", "value_error.str", "the sha512 of file %q is %q, not 128 hexadecimal digits", jobs.Clip(f.Path), jobs.Clip(f.SHA512))
		}
		held, err := s.cfg.Tasks.Hold(ctx, sum)
		if err != nil {
			if jobs.CodeOf(err) == jobs.CodeNotUploaded {
				err = jobs.Errorf(jobs.CodeNotUploaded, "file %q: %v", jobs.Clip(f.Path), err)
			}
			return err
		}
		o.Files = append(o.Files, jobs.OrderFile{Path: f.Path, Executable: f.Executable, Upload: held})
	}
	return nil
}

func needsOf(n jobs.Needs) api.Needs {
	return api.Needs{Cores: max(n.Cores, 1), Memory: n.Memory, Timeout: n.Timeout.Seconds(), Arch: n.Arch}
}
