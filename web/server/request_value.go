package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
)

// value is a query parameter or a JSON member. Its methods are the parsers, one for each type. They
// overwrite *dst; a JSON null sets it to the zero value.
type value struct {
	name  string
	json  []byte // the text of a member; nil for a parameter
	param string // the last value of a parameter
	query string // the whole query string, if the value is a parameter
}

func (v value) isInQuery() bool { return v.json == nil }
func (v value) isNull() bool    { return string(v.json) == "null" }

// location returns the location of the value, for errors.
func (v value) location() string {
	if v.isInQuery() {
		return "query"
	}
	return "body"
}

func (v value) invalid(kind, format string, args ...any) error {
	return jobs.Invalid(v.location(), v.name, kind, format, args...)
}

// withRange replaces the message of a parser's error with one that names the valid range. It returns nil for nil.
func (v value) withRange(err error, format string, args ...any) error {
	e, ok := errors.AsType[*jobs.Error](err)
	if !ok || len(e.Problems) == 0 {
		return err
	}
	return v.invalid(e.Problems[0].Type, "%s is not from %s", jobs.Clip(string(v.json)), fmt.Sprintf(format, args...))
}

// scalar returns a parameter, the value of a JSON string, or else the JSON text itself.
func (v value) scalar() string {
	if v.isInQuery() {
		return v.param
	}
	var s string
	if v.json[0] != '"' || json.Unmarshal(v.json, &s) != nil {
		return string(v.json)
	}
	return s
}

// decodeValue reads a JSON member of any type.
func decodeValue[T any](v value, dst *T) error {
	*dst = *new(T)
	return decodeField(v.location(), v.name, v.json, dst)
}

// text reads a string, and calls check unless that is nil.
func (v value) text(dst *string, check func(in, text string) error) error {
	if v.isInQuery() {
		*dst = v.param
	} else if err := decodeValue(v, dst); err != nil {
		return err
	}
	if check == nil || v.isNull() {
		return nil
	}
	return check(v.location(), *dst)
}

// integer reads a whole number from min to max.
func (v value) integer(dst *int, min, max int) error {
	if !v.isInQuery() {
		err := decodeValue(v, dst)
		n := *dst
		isOutOfRange := n < min || n > max
		if err == nil && !v.isNull() && isOutOfRange {
			*dst = 0 // so that no later check reports the value again
			return v.invalid("value_error.number", "%d is not from %d to %d", n, min, max)
		}
		return err
	}
	n, err := parseNumber(v.name, v.param, min, max)
	*dst = n
	return err
}

// parseNumber reads a parameter that is a whole number from min to max.
func parseNumber(name, text string, min, max int) (int, error) {
	n, ok := parseWholeNumber(text)
	switch {
	case !ok:
		return 0, jobs.Invalid("query", name, "type_error.integer", "value is not a valid integer: %q; give a whole number from %d to %d", jobs.Clip(text), min, max)
	case n < int64(min) || n > int64(max):
		return 0, jobs.Invalid("query", name, "value_error.number", "%s is not from %d to %d", jobs.Clip(strings.TrimSpace(text)), min, max)
	}
	return int(n), nil
}

// bytes reads a size. The caller checks the range.
func (v value) bytes(dst *int64) error {
	if !v.isInQuery() {
		return decodeValue(v, dst)
	}
	n, ok := parseWholeNumber(v.param)
	*dst = n
	if !ok {
		return v.invalid("type_error.integer", "value is not a number of bytes: %q", jobs.Clip(v.param))
	}
	return nil
}

// flag reads true or false.
func (v value) flag(dst *bool) (err error) {
	if !v.isInQuery() {
		return decodeValue(v, dst)
	}
	*dst, err = parseFlag(v.name, v.param)
	return err
}

// parseFlag reads a parameter that is true, false, 1 or 0, in any letter case.
func parseFlag(name, text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "1":
		return true, nil
	case "false", "0":
		return false, nil
	}
	return false, jobs.Invalid("query", name, "type_error.bool", "value is not true, false, 1 or 0: %q", jobs.Clip(text))
}

// duration reads a duration from 0 to limit; see timetext.ParseDuration.
func (v value) duration(dst *time.Duration, limit time.Duration) (err error) {
	*dst = 0
	if !v.isNull() {
		*dst, err = parseDelay(v.location(), v.name, v.scalar(), limit)
	}
	return err
}

// time reads a time with a zone, at most jobs.MaxDelay from now.
func (v value) time(dst *time.Time) (err error) {
	*dst = time.Time{}
	if !v.isNull() {
		*dst, err = parseTime(v.location(), v.name, v.scalar())
	}
	return err
}
