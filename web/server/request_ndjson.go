package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// Errors for the usual mistakes with routes that take one JSON object per line.
var (
	errArrayBody = jobs.Errorf(jobs.CodeMalformed,
		"this is not a JSON object but an array; send one object per line: jq -c '.[]' FILE | curl --data-binary @- URL")
	errJoinedLines = jobs.Errorf(jobs.CodeMalformed,
		"this is not a JSON object: more text follows it; send one object per line, and use curl --data-binary @FILE, because -d removes line breaks")
	errSplitObject = jobs.Errorf(jobs.CodeMalformed,
		"this is not a JSON object: it ends too soon; write each object on a single line, as jq -c does")
)

// checkLinesBody refuses a multipart form where lines of JSON are expected.
func checkLinesBody(r *http.Request) error {
	if f, err := upload.FormOf(r); err == nil && f.Multipart() {
		return jobs.Errorf(jobs.CodeUnsupported, "this route takes one JSON object per line, not multipart/form-data; use curl --data-binary @FILE instead of -F")
	}
	return nil
}

// explainLine replaces a line's syntax error with a hint, if the mistake is common.
func explainLine(line []byte, err error) error {
	if jobs.CodeOf(err) != jobs.CodeMalformed {
		return err
	}
	line = bytes.TrimSpace(line)
	if bytes.HasPrefix(line, []byte("[")) {
		return errArrayBody
	}
	if bytes.HasPrefix(line, []byte("{")) {
		switch first := json.NewDecoder(bytes.NewReader(line)).Decode(new(struct{})); {
		case first == nil && !json.Valid(line):
			return errJoinedLines
		case errors.Is(first, io.ErrUnexpectedEOF):
			return errSplitObject
		}
	}
	return err
}

// opensArray reports whether a line starts a JSON array that continues on later lines.
func opensArray(line []byte) bool {
	line = bytes.TrimSpace(bytes.TrimPrefix(line, []byte(upload.ByteOrderMark)))
	return bytes.HasPrefix(line, []byte("[")) && !json.Valid(line)
}
