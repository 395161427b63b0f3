package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha512"
	"database/sql"
	"errors"
	"io"
	"io/fs"
	"os"
	"strconv"

	"workmanager/jobs"
	"workmanager/jobs/content"
)

// errNoContent is returned where a job has no such content any more.
func errNoContent(id jobs.ID, what, why string) error {
	return jobs.Errorf(jobs.CodeNotCompleted, "job %s has no %s: %s", id, what, why)
}

// content opens one that a job names. It is fs.ErrNotExist if it is not there, or was
// damaged: then the jobs that name it were seen to.
func (s *Store) content(ctx context.Context, c jobs.Content) (io.ReadSeekCloser, error) {
	body, err := s.openChecked(ctx, c)
	isDamaged := errors.Is(err, content.ErrDamaged)
	if !isDamaged && !errors.Is(err, fs.ErrNotExist) {
		return body, err
	}
	return nil, cmp.Or(s.miss(context.WithoutCancel(ctx), c.Sum, isDamaged), fs.ErrNotExist)
}

func (s *Store) openChecked(ctx context.Context, c jobs.Content) (io.ReadSeekCloser, error) {
	switch {
	case c.Size == 0:
		return nopCloser{bytes.NewReader(nil)}, nil
	case c.Size > content.SmallBytes:
		f, err := s.files.OpenChecked(c.Sum)
		if err != nil {
			return nil, err
		}
		return f, nil
	}
	var b []byte
	err := s.read.QueryRowContext(ctx, smallSQL, c.Sum[:]).Scan(&b)
	if err == sql.ErrNoRows {
		return nil, fs.ErrNotExist
	}
	if err == nil && sha512.Sum512(b) != c.Sum {
		return nil, content.ErrDamaged
	}
	return nopCloser{bytes.NewReader(b)}, s.readError("read a content", err)
}

type nopCloser struct{ io.ReadSeeker }

func (nopCloser) Close() error { return nil }

var _ io.ReadSeekCloser = (*os.File)(nil)

// Input opens the input of a job of a kind.
func (s *Store) Input(ctx context.Context, j jobs.Job) (jobs.File, error) {
	return s.file(ctx, j, "input", func(t *taskRow) (jobs.Content, string, string) {
		switch {
		case j.Rank == jobs.Completed || j.Rank == jobs.Cancelled:
			return t.Input, "", "inputs are kept until a job has completed or was cancelled"
		case j.Missing && t.input != nil:
			return t.Input, "", j.Err
		case j.Rank == jobs.Failed && t.Due.IsZero() && t.input != nil:
			return t.Input, "", s.whyNoInput(&j)
		}
		return t.Input, "", ""
	})
}

// Output opens the output of a completed job of a kind.
func (s *Store) Output(ctx context.Context, j jobs.Job) (jobs.File, error) {
	return s.file(ctx, j, "output", func(t *taskRow) (jobs.Content, string, string) {
		switch {
		case j.Rank == jobs.Open:
			return t.Output, "", "it has not ended yet"
		case j.Missing:
			return t.Output, "", j.Err
		case j.Rank != jobs.Completed:
			return t.Output, "", map[bool]string{true: "it has failed", false: "it was cancelled"}[j.Rank == jobs.Failed]
		case t.Delivered:
			return t.Output, "", "it was written to the --out file " + strconv.Quote(t.Tags.Output) + ", and the node kept no copy"
		case t.OutputLoss != "":
			return t.Output, "", t.OutputLoss
		case t.Expired:
			return t.Output, "", "outputs are kept for " + s.opt.KeepContents.String()
		}
		return t.Output, t.OutputType, ""
	})
}

// Stderr opens the end of what the program of a job has said.
func (s *Store) Stderr(ctx context.Context, j jobs.Job) (jobs.File, error) {
	t, found, err := s.task(ctx, j.ID)
	if err != nil {
		return jobs.File{}, err
	}
	if !found {
		return jobs.File{}, errNoContent(j.ID, "messages", "it is a chain of hashes, or was erased")
	}
	var b []byte
	if err := s.read.QueryRowContext(ctx, "SELECT stderr FROM actions WHERE n = ?", t.n).Scan(&b); err != nil && err != sql.ErrNoRows {
		return jobs.File{}, s.readError("read the messages of a program", err)
	}
	return jobs.File{Content: jobs.Content{Sum: sha512.Sum512(b), Size: int64(len(b))}, Name: t.Name, Type: "text/plain", Body: nopCloser{bytes.NewReader(b)}}, nil
}

func (s *Store) file(ctx context.Context, j jobs.Job, what string, of func(*taskRow) (c jobs.Content, mediaType, missing string)) (jobs.File, error) {
	t, found, err := s.task(ctx, j.ID)
	if err != nil {
		return jobs.File{}, err
	}
	if !found {
		return jobs.File{}, errNoContent(j.ID, what, "it is a chain of hashes, or was erased")
	}
	c, mediaType, missing := of(&t)
	if missing != "" {
		return jobs.File{}, errNoContent(j.ID, what, missing)
	}
	body, err := s.content(ctx, c)
	if errors.Is(err, fs.ErrNotExist) {
		return jobs.File{}, errNoContent(j.ID, what, "it "+cmp.Or(s.describeDamage(c), "was deleted just now"))
	}
	if err != nil {
		return jobs.File{}, err
	}
	return jobs.File{Content: c, Name: t.Name, Type: mediaType, Body: body}, nil
}
