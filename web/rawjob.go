package web

import (
	"bufio"
	"errors"
	"io"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/upload"
)

// maxJobLine bounds the first line of POST /v1/jobs/raw.
const maxJobLine = 2 * maxMember

// submitRaw serves POST /v1/jobs/raw. The body is a program job as one line of JSON, and then the input.
func (s *Server) submitRaw(w http.ResponseWriter, r *http.Request, tasks Tasks) error {
	if err := s.acceptsUpload(r); err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	ack, key := p.ack(), p.key()
	b, err := s.openBody(w, r, maxJobLine+s.cfg.Limits.InputBytes)
	if err != nil {
		return s.overInput(err)
	}
	defer b.Close()
	body := bufio.NewReader(b)
	sub, err := readJobLine(body, &p.wrong, func() error { return s.reserveMembers(w, r) })
	if err != nil {
		return err
	}
	sub.ack = ack
	if p.mergeKey(&sub, key); p.wrong.err() != nil {
		return p.wrong.err()
	}
	if _, err := sub.Action.Encode(); err != nil { // before the input is stored
		return err
	}
	if sub.Input, err = tasks.Receive(r.Context(), body); err != nil {
		return s.overInput(err)
	}
	return s.commitSubmission(w, r, &sub)
}

// readJobLine reads a program job without data from the first line of body. Invalid fields are added to wrong.
// reserve is called once if the line is longer than the buffer of body.
func readJobLine(body *bufio.Reader, wrong *problems, reserve func() error) (sub submission, err error) {
	var line []byte
	for err = bufio.ErrBufferFull; errors.Is(err, bufio.ErrBufferFull); {
		if len(line) == body.Size() {
			if err := reserve(); err != nil {
				return sub, err
			}
		}
		var part []byte
		part, err = body.ReadSlice('\n')
		if line = append(line, part...); len(line) > maxJobLine {
			return sub, jobs.Errorf(jobs.CodeMalformed, "no line break in the first %d bytes; send the job as one line of JSON, and then the input", maxJobLine)
		}
	}
	if err != nil && err != io.EOF {
		return sub, err
	}
	data := upload.NewData(maxJobLine)
	defer data.Release()
	data.Hold(len(line))
	m := newMembers(data)
	if err := m.object.Parse(line); err != nil {
		return sub, explainLine(line, err)
	}
	if !m.sub.isProgram {
		return sub, missing("body", "kind", "this route accepts program jobs only")
	}
	if sub = m.finish(wrong); len(data.Held()) > 0 {
		wrong.add(jobs.Invalid("body", "data", "value_error.extra", "not allowed here; the input follows the first line"))
	}
	return sub, nil
}
