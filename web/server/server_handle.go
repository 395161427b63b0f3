package server

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/lib/textfile"
	"workmanager/web/server/upload"
)

// handler writes the response to a request, or returns an error for the caller to write.
type handler func(w http.ResponseWriter, r *http.Request) error

// fromHTTP turns an http.Handler into a handler.
func fromHTTP(h http.Handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		h.ServeHTTP(w, r)
		return nil
	}
}

// adapter holds the dependencies of handle and handleJSON.
type adapter struct {
	transport *transport
	limits    *jobs.Limits
}

// handle turns a function from request to response into a handler, which reads the request from the
// parameters, validates it, calls f, and writes the response as JSON. A response may also set headers, choose
// its status and encode itself, by implementing headerSetter, statusCoder and jsonAppender.
func handle[Req, Resp any, P interface {
	*Req
	read(p *params) error
}](a adapter, f func(context.Context, Req) (Resp, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		p := params{r: r, limits: a.limits}
		var req Req
		if err := P(&req).read(&p); err != nil {
			return err
		}
		if err := validateStruct("query", &req); err != nil {
			p.problems.add(err)
		}
		if err := p.problems.err(); err != nil {
			return err
		}
		resp, err := callWithAllowance(a.transport, w, r, f, req)
		if err != nil {
			return err
		}
		return a.transport.reply(w, r, &resp)
	}
}

// handleJSON is handle for a request that is one JSON object of at most max
// bytes, in the body.
func handleJSON[Req, Resp any](a adapter, max int64, f func(context.Context, Req) (Resp, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		var req Req
		if err := a.transport.decode(w, r, max, &req); err != nil {
			return err
		}
		if err := validateStruct("body", &req); err != nil {
			return err
		}
		resp, err := callWithAllowance(a.transport, w, r, f, req)
		if err != nil {
			return err
		}
		return a.transport.reply(w, r, &resp)
	}
}

// decode reads a body of one JSON object, and nothing else, into v.
func (t *transport) decode(w http.ResponseWriter, r *http.Request, max int64, v any) error {
	text, err := t.readJSONBody(w, r, max)
	if err != nil {
		return err
	}
	return unmarshal(text, v)
}

// readJSONBody reads a body of type application/json.
func (t *transport) readJSONBody(w http.ResponseWriter, r *http.Request, max int64) ([]byte, error) {
	if err := upload.CheckEncoding(r); err != nil {
		return nil, err
	}
	if f, err := upload.FormOf(r); err != nil {
		return nil, err
	} else if !f.JSON() {
		return nil, jobs.Errorf(jobs.CodeUnsupported, "the body must be JSON, with Content-Type: application/json")
	}
	return t.readBody(w, r, max)
}

// jsonChecker is a request body that checks its text after decoding, to distinguish an empty member from an absent one.
type jsonChecker interface {
	checkJSON(text []byte) error
}

// unmarshal reads text that is one JSON object, and nothing else, into v.
func unmarshal(text []byte, v any) error {
	if err := checkItems("body", text, v); err != nil {
		return err
	}
	var d *json.Decoder
	err := decodeWithWholeNumbers(textfile.Decode(text), func(text []byte) error {
		d = json.NewDecoder(bytes.NewReader(text))
		d.DisallowUnknownFields()
		return d.Decode(v)
	})
	if err != nil {
		return translateJSONError(err, v)
	}
	if _, err := d.Token(); err != io.EOF {
		return jobs.Errorf(jobs.CodeMalformed, "this is not a JSON object: more text follows it")
	}
	if checker, ok := v.(jsonChecker); ok {
		return checker.checkJSON(textfile.Decode(text))
	}
	return nil
}

// translateJSONError converts an error from decoding into v into one without Go types.
func translateJSONError(err error, v any) error {
	// This comes first, since an UnmarshalTypeError wraps it.
	if errors.As(err, new(base64.CorruptInputError)) {
		return jobs.Errorf(jobs.CodeMalformed, "a field that holds bytes %s", upload.Base64Advice)
	}
	if te, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		name := fieldPath(reflect.TypeOf(v), te.Field)
		if name == "" {
			return jobs.Errorf(jobs.CodeMalformed, "this is not a JSON object but a JSON %s", te.Value)
		}
		kind, want := describeType(te.Type)
		if kind == "type_error.integer" {
			want = wholeInRange
		}
		return jobs.Invalid("body", name, kind, "a JSON %s is not %s", jobs.Clip(te.Value), want)
	}
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // encoding/json has no error type for this
		return jobs.Invalid("body", jobs.Clip(strings.Trim(name, `"`)), "value_error.extra", "no such field")
	}
	return jobs.Errorf(jobs.CodeMalformed, "this is not a JSON object: %s", jobs.Clip(strings.TrimPrefix(err.Error(), "json: ")))
}

// fieldPath reduces the Field of an UnmarshalTypeError to the JSON names of the fields in t.
// Field also lists indexes and map keys, and spells the names as the request does.
func fieldPath(t reflect.Type, path string) string {
	var names []string
	for part := range strings.SplitSeq(path, ".") {
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct {
			break
		}

		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if strings.EqualFold(name, part) && name != "" {
				names = append(names, name)
				t = f.Type
				break
			}
		}
	}
	return strings.Join(names, ".")
}

// emptyRequest is a request without parameters.
type emptyRequest struct{}

func (*emptyRequest) read(*params) error { return nil }

// Optional methods of a response.
type (
	headerSetter interface{ setHeader(http.Header) }
	statusCoder  interface{ status() int }
	jsonAppender interface{ appendJSON([]byte) []byte }
)

// reply writes a response.
func (t *transport) reply(w http.ResponseWriter, r *http.Request, resp any) error {
	var body []byte
	if a, ok := resp.(jsonAppender); ok {
		body = a.appendJSON(nil)
	} else {
		var err error
		if body, err = encode(resp); err != nil {
			return err
		}
	}
	if err := t.reserveResponse(w, r, body); err != nil {
		return err
	}
	h := w.Header()
	h["Content-Type"] = headerJSON
	h["Cache-Control"] = headerNoStore
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if hs, ok := resp.(headerSetter); ok {
		hs.setHeader(h)
	}
	status := http.StatusOK
	if st, ok := resp.(statusCoder); ok {
		status = st.status()
	}
	limitDrainTime(w, r)
	w.WriteHeader(status)
	t.send(w, r, body) // a client disconnect is not an error
	return nil
}

// Preallocated header values. net/http does not modify them.
var (
	headerJSON     = []string{"application/json"}
	headerNoStore  = []string{"no-store"}
	headerBoth     = []string{jobs.Durability{Both: true}.String()}
	headerLocal    = []string{jobs.Durability{}.String()}
	headerNDJSON   = []string{"application/x-ndjson"}
	headerEvents   = []string{"text/event-stream"}
	headerNoSniff  = []string{"nosniff"}
	headerNoBuffer = []string{"no"}
)
