package server

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/api"
)

// This file reads the headers of a job (jobs.TaskSpec.Headers). They are as private as the input, so no error
// quotes a value.

// setHeaders reads the member "headers" of a JSON job.
func setHeaders(s *submission, v value) error {
	s.Headers = nil
	if !utf8.Valid(v.json) { // the decoder would replace the invalid bytes
		return v.invalid("value_error.str", "a name or a value is not valid UTF-8")
	}
	const advice = `is not an object of strings; example: {"request-id":"7f3a"}`
	var members map[string]*string
	if decodeValue(v, &members) != nil {
		return v.invalid("type_error.dict", advice)
	}
	if len(members) == 0 {
		return nil
	}
	s.Headers = make(map[string]string, len(members))
	for name, text := range members {
		if text == nil {
			return v.invalid("type_error.dict", advice)
		}
		s.Headers[name] = *text
	}
	return jobs.CheckHeaders(v.location(), s.Headers)
}

// mergeHeaders adds the request header api.HeaderHeaders to a program job's headers. Those from the body take precedence.
// As in JSON, the last value of a repeated name wins.
func (p *params) mergeHeaders(sub *submission) {
	lines := p.r.Header[api.HeaderHeaders]
	if len(lines) == 0 {
		return
	}
	form, err := url.ParseQuery(strings.Join(lines, "&"))
	if err != nil {
		p.problems.add(jobs.Invalid("header", "headers", "value_error.str", "%s is not form-encoded; example: request-id=7f3a&note=a%%3Bb", api.HeaderHeaders))
		return
	}

	headers := make(map[string]string, len(form))
	for name, values := range form {
		// A substring would keep the whole request header in memory.
		headers[strings.Clone(name)] = strings.Clone(values[len(values)-1])
	}
	maps.Copy(headers, sub.Headers)
	sub.Headers = headers
	p.problems.add(jobs.CheckHeaders("header", headers))
}

// warnOfIgnoredHeaders adds a warning with the given reason, if the request has api.HeaderHeaders.
func warnOfIgnoredHeaders(w http.ResponseWriter, r *http.Request, reason string) {
	if r.Header.Get(api.HeaderHeaders) != "" {
		warn(w, api.HeaderHeaders+" was ignored; "+reason)
	}
}
