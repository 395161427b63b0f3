package server

import (
	"bufio"
	"errors"
	"io"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// maxJobLine bounds the first line of POST /v1/jobs/raw.
const maxJobLine = 2 * maxMemberBytes

// submitRaw serves POST /v1/jobs/raw. The body is a program job as one line of JSON, and then the input.
func (s *submitServer) submitRaw(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}

	p := params{r: r}
	ack, key := p.ack(), p.key()
	b, err := s.transport.openBody(w, r, maxJobLine+s.limits.InputBytes)
	if err != nil {
		return explainInputLimit(err, s.limits.InputBytes)
	}
	defer b.Close()

	body := bufio.NewReader(b)
	sub, err := readJobLine(body, &p.problems, func() error { return s.transport.reserveMembers(w, r) })
	if err != nil {
		return err
	}

	sub.ack = ack
	p.mergeKey(&sub, key)
	p.mergeHeaders(&sub)
	if err := p.problems.err(); err != nil {
		return err
	}
	if _, err := sub.Action.Encode(); err != nil { // reject an invalid job before its input is stored
		return err
	}

	if sub.Input, err = s.tasks.Receive(r.Context(), body); err != nil {
		return explainInputLimit(err, s.limits.InputBytes)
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
	m := newJobDecoder(data)
	if err := m.object.Parse(line); err != nil {
		return sub, explainLine(line, err)
	}

	if !m.sub.isProgram {
		return sub, errMissing("body", "kind", "this route accepts program jobs only")
	}
	if sub = m.finish(wrong); len(data.Held()) > 0 {
		wrong.add(jobs.Invalid("body", "data", "value_error.extra", "not allowed here; the input follows the first line"))
	}
	return sub, nil
}
