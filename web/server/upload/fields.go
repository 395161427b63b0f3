package upload

import (
	"bytes"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

// A submitted job's data is the whole body, or the field "data" of a form. This file tells the two apart,
// since curl labels raw bytes as urlencoded, and records the other fields for errors and warnings.

// parameters lists the parameters of the routes that submit a job. A urlencoded body counts as a form if it has a field
// "data" and all its other fields are in this list. The order of the fields does not matter.
var parameters = append([]string{
	"ack", "arch", "arg", "checkpoints", "cores", "iterations", "key", "kind", "lease",
	"memory", "name", "priority", "retries", "timeout", "wait", "worker",
}, jobs.TagNames...)

// IsParameter reports whether name is a parameter of a route that submits a job.
func IsParameter(name string) bool { return slices.Contains(parameters, name) }

// Field is a field of a body other than data.
type Field struct {
	Name  string
	Value string // at most maxFieldBytes; empty for a member of a JSON object
}

const (
	maxFieldBytes = 64 // length limit for a recorded name or value
	maxUnknown    = 8  // once this many fields are recorded, only parameters are added
)

// Fields returns the body's other fields: all parameters, and the first few unknown fields. For
// a repeated field, the last value wins.
func (d *Data) Fields() []Field { return d.fields }

func (d *Data) addField(name, value string) {
	if i := slices.IndexFunc(d.fields, func(f Field) bool { return f.Name == name }); i >= 0 {
		d.fields[i].Value = value
	} else if len(d.fields) < maxUnknown || IsParameter(name) {
		d.fields = append(d.fields, Field{name, value})
	}
}

// missingError returns the error for a body without data, listing the fields found instead.
func (d *Data) missingError(otherwise error) error {
	if len(d.fields) == 0 {
		return otherwise
	}
	names := make([]string, len(d.fields))
	for i, f := range d.fields {
		names[i] = fmt.Sprintf("%q", jobs.Clip(f.Name))
	}
	return jobs.Invalid("body", "data", "value_error.missing",
		"field required: the body has only %s; name the field data, as in curl -F data=@FILE, or, if the body itself is the data, send it as application/octet-stream", strings.Join(names, ", "))
}

// isForm reports whether a urlencoded body that starts with head has a field named data
// and otherwise only parameters. complete is true if head is the whole body.
func isForm(head []byte, complete bool) bool {
	hasData := false
	for more := true; more; {
		var pair []byte
		pair, head, more = bytes.Cut(head, []byte("&"))
		escaped, _, hasValue := bytes.Cut(pair, []byte("="))
		if len(pair) == 0 || !hasValue && !more && !complete {
			continue
		}
		if !hasValue || len(escaped) > maxFieldBytes {
			return false
		}
		name, _ := url.QueryUnescape(string(escaped)) // "" if malformed
		if name != "data" && !IsParameter(name) {
			return false
		}
		hasData = hasData || name == "data"
	}
	return hasData
}

// These match the start of a body that wraps the data in a field "data" of a JSON object or of a form.
var (
	jsonEnvelope = lazyregexp.New(`^\s*\{(?:[^{]*,)?\s*"data"\s*:\s*"[A-Za-z0-9+/=\\]*(?:"|$)`)
	formEnvelope = lazyregexp.New(`^[\w.%+-]+=\S*&data=`)
)

// Warning returns a message if the body was read as raw bytes but looks like JSON or a form with
// a data field, and "" otherwise. Call Warning after reading the body.
func (b *Body) Warning(f Form) string {
	if f.isDeclaredRaw || f.kind != raw && !b.rawFallback {
		return ""
	}
	head := bytes.TrimPrefix(b.head[:min(b.n, int64(len(b.head)))], []byte(ByteOrderMark))
	switch {
	case bytes.Contains(head, []byte(`"data"`)) && jsonEnvelope.Match(head):
		return "the body looks like JSON but was used as raw bytes; send Content-Type: application/json to use its data member, or application/octet-stream to confirm raw bytes"
	case bytes.Contains(head, []byte("&data=")) && formEnvelope.Match(head):
		return "the body looks like a form but was used as raw bytes; send application/x-www-form-urlencoded with data as the first field, or application/octet-stream to confirm raw bytes"
	}
	return ""
}
