package server

import (
	"io"
	"math"
	"net/http"
	"net/url"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/timetext"
)

// params reads a request's parameters and collects all their errors for a single response. Names
// are case-sensitive, and the last value of a repeated parameter wins.
type params struct {
	r        *http.Request
	limits   *jobs.Limits // nil unless the params are passed to the read method of a request type
	problems problems
}

// get returns the last value of a query parameter. It avoids url.ParseQuery, which drops malformed pairs and
// allocates a map.
func (p *params) get(name string) (string, bool) { return queryLast(p.r.URL.RawQuery, name) }

func queryLast(query, name string) (value string, found bool) {
	for query != "" {
		var pair string
		pair, query, _ = strings.Cut(query, "&")
		k, v, _ := strings.Cut(pair, "=")
		if k != name && (!strings.ContainsAny(k, "%+") || unescape(k) != name) {
			continue
		}
		value, found = v, true
	}
	return unescape(value), found
}

// queryAll returns all values of a query parameter, in order.
func queryAll(query, name string) (values []string) {
	for pair := range strings.SplitSeq(query, "&") {
		if k, v, _ := strings.Cut(pair, "="); unescape(k) == name {
			values = append(values, unescape(v))
		}
	}
	return values
}

// unescape decodes a query component. A malformed component is returned unchanged, and fails later validation.
func unescape(s string) string {
	if !strings.ContainsAny(s, "%+") {
		return s
	}
	if u, err := url.QueryUnescape(s); err == nil {
		return u
	}
	return s
}

// iterationsRange describes a valid number of iterations.
const iterationsRange = "a whole number from 1 to 9007199254740992 (2^53)"

// errMissing returns the error for an absent required parameter.
func errMissing(in, name, hint string) error {
	if hint != "" {
		hint = ": " + hint
	}
	return jobs.Invalid(in, name, "value_error.missing", "field required%s", hint)
}

// iterations reads the required query parameter "iterations". If it is missing, the error includes hint, which
// tells the client where to give it.
func (p *params) iterations(hint string) uint64 {
	v, ok := p.get("iterations")
	if !ok {
		p.problems.add(errMissing("query", "iterations", iterationsRange+"; "+hint))
		return 0
	}
	n, err := parseIterations("query", v)
	p.problems.add(err)
	return n
}

// parseIterations parses an iteration count in query syntax.
func parseIterations(in, v string) (uint64, error) {
	n, ok := parseWholeNumber(v)
	if !ok {
		return 0, jobs.Invalid(in, "iterations", "type_error.integer",
			"value is not a valid integer: %q; give a whole number from 1 to %d (2^53)", jobs.Clip(v), uint64(jobs.MaxIterations))
	}
	if n < 1 || n > jobs.MaxIterations {
		return 0, jobs.Invalid(in, "iterations", "value_error.number",
			"%s is not from 1 to %d (2^53)", jobs.Clip(strings.TrimSpace(v)), uint64(jobs.MaxIterations))
	}
	return uint64(n), nil
}

// checkIterations returns an error if n is out of range. The parameter "in" is n's location in the request.
func checkIterations(in string, n uint64) error {
	if n >= 1 && n <= jobs.MaxIterations {
		return nil
	}
	return jobs.Invalid(in, "iterations", "value_error.number", "%d is not from 1 to %d (2^53)", n, uint64(jobs.MaxIterations))
}

// parseInteger reads an integer leniently, for compatibility with the original API: surrounding blanks, a sign, leading zeros and
// single underscores between digits are allowed. A value beyond 64 bits is clamped.
func parseInteger(s string) (n int64, ok bool) {
	s = strings.TrimSpace(s)
	neg := false
	if s != "" && (s[0] == '+' || s[0] == '-') {
		neg, s = s[0] == '-', s[1:]
	}
	if s == "" {
		return 0, false
	}
	digit := false // whether the last character was a digit
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c >= '0' && c <= '9':
			digit = true
			if n > (math.MaxInt64-9)/10 {
				n = math.MaxInt64 / 10 * 10 // saturated: more digits change nothing
				continue
			}
			n = n*10 + int64(c-'0')
		case c == '_' && digit:
			digit = false
		default:
			return 0, false
		}
	}
	if neg {
		n = -n
	}
	return n, digit
}

// number reads an optional integer from min to max.
func (p *params) number(name string, def, min, max int) int {
	v, ok := p.get(name)
	if !ok {
		return def
	}
	n, err := parseNumber(name, v, min, max)
	if p.problems.add(err) {
		return def
	}
	return n
}

// flag reads an optional true, false, 1 or 0, in any letter case.
func (p *params) flag(name string) bool {
	v, ok := p.get(name)
	if !ok {
		return false
	}
	isSet, err := parseFlag(name, v)
	p.problems.add(err)
	return isSet
}

// wait reads the duration of a long poll, capped at jobs.MaxWait.
func (p *params) wait() time.Duration {
	v, ok := p.get("wait")
	if !ok {
		return 0
	}
	d, ok := timetext.ParseDuration(v, jobs.MaxWait)
	if !ok {
		p.problems.add(jobs.Invalid("query", "wait", "type_error.duration", "value is not a duration: %q; give seconds, or a number with a unit such as 30s or 500ms; the maximum is %v", jobs.Clip(v), jobs.MaxWait))
		return 0
	}
	if d < 0 {
		p.problems.add(jobs.Invalid("query", "wait", "value_error.duration", "%q is negative; give 0s to %v", jobs.Clip(v), jobs.MaxWait))
		return 0
	}
	return min(d, jobs.MaxWait)
}

// ack reads the durability that a write must reach before the response.
func (p *params) ack() jobs.Ack {
	v, ok := p.get("ack")
	if !ok {
		return jobs.AckDefault
	}
	switch a := jobs.Ack(v); a {
	case jobs.AckBoth, jobs.AckLocal:
		return a
	}
	p.problems.add(jobs.Invalid("query", "ack", "value_error.const", "value is not local or both: %q", jobs.Clip(v)))
	return jobs.AckDefault
}

// hasBody reports whether the request has a body other than an empty JSON object.
func (p *params) hasBody() bool {
	body, err := io.ReadAll(io.LimitReader(p.r.Body, int64(len("{}"))+1))
	isEmpty := len(body) == 0 || string(body) == "{}"
	return err != nil || !isEmpty
}

// key reads the Idempotency-Key header, or returns "" if there is none.
func (p *params) key() string {
	vs := p.r.Header[api.HeaderIdempotencyKey]
	if len(vs) == 0 {
		return ""
	}
	if len(vs) > 1 {
		p.problems.add(jobs.Invalid("header", api.HeaderIdempotencyKey, "value_error.repeated", "is given %d times", len(vs)))
		return ""
	}
	if err := checkKey("header", api.HeaderIdempotencyKey, vs[0]); err != nil {
		p.problems.add(err)
		return ""
	}
	return vs[0]
}

// checkKey returns an error if key is not 1 to jobs.MaxKeyBytes visible ASCII
// characters.
func checkKey(in, name, key string) error {
	if n := len(key); n < 1 || n > jobs.MaxKeyBytes {
		return jobs.Invalid(in, name, "value_error.length", "has %d characters; from 1 to %d are allowed", n, jobs.MaxKeyBytes)
	}
	for i := 0; i < len(key); i++ {
		if key[i] < 0x21 || key[i] > 0x7E {
			return jobs.Invalid(in, name, "value_error.str", "character %d is not visible ASCII", i+1)
		}
	}
	return nil
}

// id reads the job ID from the path. A malformed ID is reported as not found.
func (p *params) id() (jobs.ID, error) {
	v := p.r.PathValue("id")
	id, err := jobs.ParseID(v)
	if err != nil {
		return id, jobs.Errorf(jobs.CodeNotFound, "%q is not a job ID; example: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801", jobs.Clip(v))
	}
	return id, nil
}
