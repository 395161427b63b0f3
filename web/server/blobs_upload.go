package server

import (
	"context"
	"net/http"
	"strconv"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// contentsPath is the prefix of the URLs of blobs: uploaded files, named by their hash.
const contentsPath = "/v1/contents/"

// blobServer serves uploaded files, and the input, output and stderr of jobs.
type blobServer struct {
	gate      *admission.Gate
	transport *transport
	reader    jobFinder
	tasks     Tasks
	pair      Pair
	maxInput  int64
}

func (p *params) blobHash() jobs.Value {
	v := p.r.PathValue("sha512")
	sum, err := jobs.ParseValue(v)
	if err != nil {
		p.problems.add(jobs.Invalid("path", "sha512", "value_error.str", "%q is not a SHA-512 of 128 hexadecimal digits, as sha512sum prints it", jobs.Clip(v)))
	}
	return sum
}

// putContent serves PUT /v1/contents/{sha512}, which uploads a file for later jobs.
func (s *blobServer) putContent(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}

	p := params{r: r}
	sum := p.blobHash()
	if err := p.problems.err(); err != nil {
		return err
	}

	b, err := s.transport.openBody(w, r, s.maxInput)
	if err != nil {
		return explainInputLimit(err, s.maxInput)
	}
	defer b.Close()

	held, err := s.tasks.Receive(r.Context(), b)
	if err != nil {
		return explainInputLimit(err, s.maxInput)
	}
	defer held.Release()

	if got := held.Content(); got.Sum != sum {
		return jobs.Invalid("body", "data", "value_error.const", "SHA-512 mismatch: the body (%d bytes) hashes to %s..., but the path has %s...; send the file with curl -T or --data-binary (-d and -F change the bytes)", got.Size, got.Sum.String()[:16], sum.String()[:16])
	}
	if err := s.gate.Recheck(r); err != nil {
		return err
	}

	if err := s.tasks.Keep(r.Context(), held); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// hasContent serves HEAD /v1/contents/{sha512}, which like an upload extends the blob's lifetime.
func (s *blobServer) hasContent(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	sum := p.blobHash()
	if err := p.problems.err(); err != nil {
		return err
	}

	held, err := s.tasks.Hold(r.Context(), sum)
	if jobs.CodeOf(err) == jobs.CodeNotUploaded {
		return jobs.Errorf(jobs.CodeNotFound, "%v", err)
	}
	if err != nil {
		return err
	}
	defer held.Release()

	if err := s.tasks.Keep(r.Context(), held); err != nil {
		return err
	}

	w.Header().Set("Content-Length", strconv.FormatInt(held.Content().Size, 10))
	w.WriteHeader(http.StatusOK)
	return nil
}

// pinFiles pins a job's attached files, which the submitter has uploaded and names by hash.
func pinFiles(ctx context.Context, tasks Tasks, o *submission) error {
	for _, f := range o.fileRefs {
		if err := jobs.CheckPath("body", f.Path); err != nil {
			return err
		}
		sum, err := jobs.ParseValue(f.SHA512)
		if err != nil {
			return jobs.Invalid("body", "files", "value_error.str", "the sha512 of file %q is %q, not 128 hexadecimal digits", jobs.Clip(f.Path), jobs.Clip(f.SHA512))
		}

		held, err := tasks.Hold(ctx, sum)
		if err != nil {
			if jobs.CodeOf(err) == jobs.CodeNotUploaded {
				err = jobs.Errorf(jobs.CodeNotUploaded, "file %q: %v", jobs.Clip(f.Path), err)
			}
			return err
		}
		o.Files = append(o.Files, jobs.TaskSpecFile{Path: f.Path, Executable: f.Executable, Upload: held})
	}

	return nil
}

func needsOf(n jobs.Needs) api.Needs {
	return api.Needs{Cores: max(n.Cores, 1), Memory: n.Memory, Timeout: n.Timeout.Seconds(), Arch: n.Arch}
}
