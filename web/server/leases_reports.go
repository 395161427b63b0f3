package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/upload"
)

// Limits of POST /v1/leases.
const (
	maxReports      = 1000
	maxReportsBytes = 16 << 20
	// maxOutputWriters bounds the files that one request writes at once.
	maxOutputWriters = 16
)

// leaseJob serves POST /v1/jobs/{id}/lease, by which "workmanager run" leases a job that it submitted.
func (s *leaseServer) leaseJob(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	id, err := jobs.ParseID(r.PathValue("id"))
	if err != nil {
		p.problems.add(err)
	}
	worker, ttl := p.worker(), p.leaseDuration()
	if err := p.problems.err(); err != nil {
		return err
	}

	out, err := s.tasks.LeaseJob(r.Context(), id, worker, ttl)
	if err != nil {
		return err
	}

	if out.Ticket != "" {
		w.Header().Set(api.HeaderLease, out.Ticket)
	}
	job := jobAfterWrite(r.Context(), s.reader, out)
	return s.transport.reply(w, r, &job)
}

// reportTasks serves POST /v1/leases, a worker's results for many program jobs, in NDJSON.
func (s *leaseServer) reportTasks(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}
	if err := checkLinesBody(r); err != nil {
		return err
	}

	timings, usages, err := readMeasurements(r)
	if err != nil {
		return err
	}
	unstarted, stopped, err := readReleaseFlags(r)
	if err != nil {
		return err
	}

	body, err := s.transport.readBody(w, r, maxReportsBytes)
	if err != nil {
		return err
	}
	lineCount := min(bytes.Count(body, []byte("\n")), maxReports)
	if need := decodedFactor*int64(len(body)) + int64(lineCount)*lineItemBytes; need > admission.FreeBytes {
		if err := s.transport.allowanceOf(w, r).Reserve(r.Context(), need); err != nil {
			return err
		}
	}

	var parsed []reportLine
	defer func() {
		for _, t := range parsed {
			if t.Output != nil {
				t.Output.Release()
			}
		}
	}()

	var line int64
	for text := range bytes.Lines(body) {
		line++
		text = bytes.TrimRight(text, "\r\n")
		if skipSpace(text, 0) == len(text) { // blank lines are counted but get no response
			continue
		}
		if len(parsed) == maxReports {
			return upload.TooLarge("there are more than %d lines, which is the limit; send the rest in another request", maxReports)
		}

		l := reportLine{line: line}
		l.err = l.parse(text)
		l.Timing, l.Usage = timings.At(len(parsed)), usages.At(len(parsed))
		l.Unstarted, l.Stopped = unstarted.At(len(parsed)), stopped.At(len(parsed))
		parsed = append(parsed, l)
	}
	s.storeOutputs(r.Context(), parsed)

	var reports []jobs.TaskReport
	for _, l := range parsed {
		if l.err == nil {
			reports = append(reports, l.TaskReport)
		}
	}

	if err := s.gate.Recheck(r); err != nil { // the credentials may have been revoked during the upload
		return err
	}
	var done []jobs.Outcome
	if len(reports) > 0 {
		if done, err = s.tasks.Report(r.Context(), reports); err != nil {
			return err
		}
	}

	w.Header()["Content-Type"] = headerNDJSON
	var out []byte
	for _, l := range parsed {
		if l.err != nil {
			closeIfDiskFull(w, l.err)
			out = appendError(r.Context(), s.log, out, l.line, l.err)
			continue
		}
		if o := &done[0]; o.Err != nil {
			closeIfDiskFull(w, o.Err)
			if l.Output != nil {
				o.Err = s.tasks.RefuseOutput(r.Context(), l.Ticket, l.Output.Content().Size, o.Err)
			}
			out = appendError(r.Context(), s.log, out, l.line, o.Err)
		} else {
			out = appendReply(out, l.line, o)
		}
		done = done[1:]
	}

	if err := s.transport.reserveResponse(w, r, out); err != nil {
		return err
	}
	s.transport.send(w, r, out) // a failed write is ignored: a client that has disconnected resends its reports
	return nil
}

// readReleaseFlags parses the headers with the reasons for releasing the reported jobs.
func readReleaseFlags(r *http.Request) (unstarted, stopped wire.Flags, err error) {
	unstarted, err = wire.ParseFlags(api.HeaderUnstarted, r.Header.Get(api.HeaderUnstarted))
	if err != nil {
		return nil, nil, err
	}
	stopped, err = wire.ParseFlags(api.HeaderStopped, r.Header.Get(api.HeaderStopped))
	return unstarted, stopped, err
}

type reportLine struct {
	jobs.TaskReport
	line   int64
	inline *[]byte // the output in the line, which storeOutputs turns into Output
	err    error
}

// storeOutputs stores the inline outputs of the lines. It writes their files concurrently, so that the disk can merge
// the syncs.
func (s *leaseServer) storeOutputs(ctx context.Context, lines []reportLine) {
	var files sync.WaitGroup
	writers := make(chan struct{}, maxOutputWriters)
	for i := range lines {
		l := &lines[i]
		switch {
		case l.inline == nil:
		case len(*l.inline) <= blobstore.SmallBytes: // it gets no file
			s.storeOutput(ctx, l)
		default:
			writers <- struct{}{}
			files.Go(func() {
				s.storeOutput(ctx, l)
				<-writers
			})
		}
	}
	files.Wait()

	for i := range lines {
		l := &lines[i]
		if l.inline == nil {
			continue
		}
		if jobs.IsNoRoom(l.err) { // partial files may have taken the room from each other, although some would fit
			s.storeOutput(ctx, l)
		}
		if l.err != nil {
			l.err = s.tasks.RefuseOutput(ctx, l.Ticket, int64(len(*l.inline)), l.err)
		}
	}
}

// storeOutput stores the inline output of a line. A panic fails only that line.
func (s *leaseServer) storeOutput(ctx context.Context, l *reportLine) {
	defer func() {
		if p := recover(); p != nil {
			l.err = fmt.Errorf("store an output: panic: %v", p)
		}
	}()
	l.Output, l.err = s.tasks.ReceiveOutput(ctx, l.Ticket, bytes.NewReader(*l.inline))
}

// parse parses a line into t.
func (t *reportLine) parse(line []byte) error {
	in, err := parseReport(line)
	if err != nil {
		return err
	}
	t.TaskReport = jobs.TaskReport{Ticket: in.Lease, Type: in.Type, Back: in.Back, Error: in.Error, Final: in.Final, Stderr: in.Stderr, Start: in.Start}

	fields := 0
	for _, isSet := range []bool{in.Output != nil, in.Delivered != nil, in.Back || in.Error != "", in.Start} {
		if isSet {
			fields++
		}
	}
	if fields != 1 {
		return jobs.Invalid("body", "output", "value_error.missing", "a report needs exactly one of output (may be empty), error, back or start")
	}

	if in.RetryAfter != "" {
		if !in.Back && in.Error == "" {
			return jobs.Invalid("body", "retry_after", "value_error.extra", `only error and back take a delay; example: {"error":"busy","retry_after":"60s"}`)
		}
		if err := setRetryAfter(&t.TaskReport, "body", in.RetryAfter); err != nil {
			return err
		}
	}

	if in.Delivered != nil {
		t.Output, err = deliveredOf(in.Delivered)
	}
	t.inline = in.Output
	return err
}

// parseReport parses any report.
func parseReport(line []byte) (api.WorkReport, error) {
	if in, ok := parseCompletion(line); ok {
		return in, nil
	}

	var in api.WorkReport
	if err := unmarshal(quoteRetryAfter(line), &in); err != nil {
		return in, explainLine(line, err)
	}
	return in, nil
}

// parseCompletion parses the usual report: a lease, an output and its type. ok is false for any other line, valid or
// not. encoding/json would pass over the output three times, a byte at a time. See FuzzReportLine.
func parseCompletion(line []byte) (in api.WorkReport, ok bool) {
	ok = scanFlatObject(line, func(name, value []byte, isString bool) bool {
		switch string(name) {
		case "output":
			output, isValid := decodeOutput(value)
			in.Output = &output
			return isString && isValid
		case "lease":
			in.Lease = string(value)
		case "type":
			in.Type = string(value)
		default:
			return false
		}
		return isString && !bytes.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' || r == '\\' })
	})
	return in, ok
}

// decodeOutput decodes base64 without line breaks.
func decodeOutput(text []byte) (output []byte, ok bool) {
	if len(text) == 0 || len(text)%4 != 0 {
		return []byte{}, len(text) == 0
	}
	output = make([]byte, len(text)/4*3)
	n, ok := upload.DecodeBase64(output, text)
	return output[:n], ok
}

// deliveredOf parses the size and hash of an output that the worker wrote to its destination instead of uploading.
func deliveredOf(d *api.DeliveredOutput) (jobs.Upload, error) {
	sum, err := jobs.ParseValue(d.SHA512)
	if err != nil || d.Bytes < 0 || (d.Bytes == 0) != (sum == jobs.EmptyContent.Sum) {
		return nil, jobs.Invalid("body", "delivered", "value_error", "invalid size %d or SHA-512 %q; give the output's size and 128 hexadecimal digits", d.Bytes, jobs.Clip(d.SHA512))
	}
	return jobs.Delivered{Sum: sum, Size: d.Bytes}, nil
}
