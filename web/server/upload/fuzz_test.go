package upload_test

import (
	"bytes"
	"crypto/sha512"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/server/upload"
)

const fuzzMax = 1 << 20

// open returns a body with the given content type, delivered in chunks.
func open(t *testing.T, contentType string, body, cuts []byte) (*upload.Body, upload.Form) {
	t.Helper()
	r := httptest.NewRequest(http.MethodPut, "/", &jobstest.Pieces{Text: body, Cuts: cuts})
	r.ContentLength = -1
	r.Header.Set("Content-Type", contentType)
	f, err := upload.FormOf(r)
	if err != nil {
		t.Fatal(err)
	}
	b, err := upload.NewPool(t.Context()).Open(http.NewResponseController(httptest.NewRecorder()), r, f.MaxBody(fuzzMax), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b, f
}

// read returns the v1 of the data in a body.
func read(t *testing.T, contentType string, body, cuts []byte) (jobs.Value, error) {
	t.Helper()
	b, f := open(t, contentType, body, cuts)
	d := upload.NewData(fuzzMax)
	defer d.Release()
	err := b.ReadData(f, d)
	if err == nil {
		err = d.Check()
	}
	return d.V1(), err
}

// wantForm is the reference decoder for PUT /enqueue, built on the standard library. ok is false
// if the data is invalid.
func wantForm(contentType string, body []byte) (data []byte, ok bool) {
	media, _, _ := strings.Cut(contentType, ";")
	switch strings.ToLower(strings.TrimSpace(media)) {
	case "application/json":
		var m map[string]json.RawMessage
		if json.Unmarshal(body, &m) != nil || m == nil {
			return nil, false
		}
		return wantBase64(m["data"])
	case "application/octet-stream":
		return body, len(body) > 0
	case "application/x-www-form-urlencoded":
		if !bytes.HasPrefix(body, []byte("data=")) && !onlyDataAndParameters(string(body)) {
			break
		}
		v, err := url.ParseQuery(string(body))
		if err != nil {
			return nil, false
		}
		all := v["data"]
		last := all[len(all)-1]
		return []byte(last), last != ""
	}
	return body, len(body) > 0 && !isEnvelope(body)
}

// isEnvelope reports whether a body is only the JSON form of a hash job.
func isEnvelope(body []byte) bool {
	var m map[string]json.RawMessage
	if json.Unmarshal(bytes.TrimPrefix(body, []byte(upload.ByteOrderMark)), &m) != nil {
		return false
	}
	for _, name := range []string{"iterations", "priority", "checkpoints"} {
		delete(m, name)
	}
	return len(m) == 1 && bytes.HasPrefix(m["data"], []byte(`"`))
}

func onlyDataAndParameters(body string) (hasData bool) {
	for _, pair := range strings.FieldsFunc(body, func(r rune) bool { return r == '&' }) {
		name, _, hasValue := strings.Cut(pair, "=")
		name, _ = url.QueryUnescape(name)
		if !hasValue || name != "data" && !upload.IsParameter(name) {
			return false
		}
		hasData = hasData || name == "data"
	}
	return hasData
}

// wantBase64 decodes a JSON string of base64 without line breaks.
func wantBase64(raw json.RawMessage) ([]byte, bool) {
	var s string
	if len(raw) == 0 || raw[0] != '"' || json.Unmarshal(raw, &s) != nil || strings.ContainsAny(s, "\r\n") {
		return nil, false
	}
	data, err := base64.StdEncoding.DecodeString(s)
	return data, err == nil && len(data) > 0
}

// deep reports whether b may exceed upload.MaxDepth.
func deep(b []byte) bool {
	return bytes.Count(b, []byte("["))+bytes.Count(b, []byte("{")) >= upload.MaxDepth
}

func FuzzForms(f *testing.F) {
	for _, body := range []string{
		"", "data", "data=", "data=a+b%20c", "data=a&data=b", "data=a&x=1;2", "data=%zz", "data=%4", "data=a%26b&da%74a=c&data", "data=\xff\xfe&&=&",
		"x=1&data=2", "iterations=3&data=a", "ack=&&d%61ta=a&kind=%41", "iterations=3&data=a&x", "iterations=3&data", `{"data":"aGVsbG8="}`, `{"data":"aGVs\/G8="}`, `{"data":"aGVsbG8=","data":1}`, `{"data":1,"data":"QQ=="}`, `{"d\u0061ta":"QUJD","x":[1,-2.5e+3,{"data":"y"}],"y":null}`,
		`{"data":"QUJDRA=="} x`, `{"data":"QU` + "\n" + `JD"}`, `{"data":"QU\nJD"}`, "{\"data\":\"QQ\n\n\n\n==\"}", `{"data":"QQ\n\n\n\n=="}`, `{"data":"QQ==QQ=="}`, `[]`, `null`, `{"data":null}`, `{"DATA":"QUJD"}`, `{"data":"QUJ"}`, `{"a":"\ud83d\ude00"}`, `{"data":"QUJD",}`,
		strings.Repeat("x", 5000), `{"data":"` + strings.Repeat("QUJD", 3000) + `"}`, "data=" + strings.Repeat("%41b", 3000),
	} {
		for _, ct := range []string{"", "application/octet-stream", "application/json; charset=x", "application/x-www-form-urlencoded"} {
			f.Add(ct, []byte(body), []byte{1, 2, 3})
			f.Add(ct, []byte(body), []byte{5, 7, 64, 100})
		}
	}
	f.Fuzz(func(t *testing.T, contentType string, body, cuts []byte) {
		if media, _, _ := strings.Cut(contentType, ";"); strings.EqualFold(strings.TrimSpace(media), "multipart/form-data") || deep(body) {
			t.Skip()
		}
		data, ok := wantForm(contentType, body)
		if int64(len(data)) > fuzzMax || len(body) > fuzzMax {
			t.Skip()
		}
		got, err := read(t, contentType, body, cuts)
		if ok != (err == nil) {
			t.Fatalf("%q as %q: error %v, want data %q (%v)", body, contentType, err, data, ok)
		}
		if err != nil {
			if code := jobs.CodeOf(err); code != jobs.CodeInvalid {
				t.Fatalf("%q as %q: code %q, want %q", body, contentType, code, jobs.CodeInvalid)
			}
			return
		}
		if want := jobs.Value(sha512.Sum512(data)); got != want {
			t.Fatalf("%q as %q: v1 is not that of %q", body, contentType, data)
		}
	})
}

// FuzzMultipart checks that a file part's bytes are unchanged, however the body is chunked.
func FuzzMultipart(f *testing.F) {
	f.Add([]byte("hello"), []byte("--b\r\nContent-Disposition: form-data; name=\"x\"\r\n\r\n1\r\n"), []byte{1, 9, 30})
	f.Add([]byte("a=3Db\r\n--b-\r\n"), []byte(""), []byte{200})
	f.Add([]byte{}, []byte("--b\r\nContent-Disposition: form-data; name=\"data\"\r\n\r\nfirst\r\n"), []byte{7})
	f.Fuzz(func(t *testing.T, data, before, cuts []byte) {
		const ct = "multipart/form-data; boundary=b"
		if bytes.Contains(data, []byte("--b")) {
			t.Skip()
		}
		body := bytes.Clone(before)
		body = append(body, "--b\r\nContent-Disposition: form-data; name=\"data\"; filename=\"f\"\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n"...)
		body = append(body, data...)
		body = append(body, "\r\n--b--\r\n"...)
		whole, err := read(t, ct, body, nil)
		cut, cutErr := read(t, ct, body, cuts)
		if (err == nil) != (cutErr == nil) || whole != cut {
			t.Fatalf("%q: whole %v, %v; cut %v, %v", body, whole, err, cut, cutErr)
		}
		if want := jobs.Value(sha512.Sum512(data)); len(before) == 0 && (err != nil || whole != want) {
			t.Fatalf("%q: v1 is not that of %q: %v", body, data, err)
		}
	})
}

func FuzzObject(f *testing.F) {
	for _, s := range []string{
		`{}`, `{"a":1}`, `{"a":{"b":[1,2,{"a":3}]},"data":"QQ=="}`, `{"a":"x\"\\\u00e9"}`, `{"a":-0.1e-5 , "a" : true}`, `{"a":01}`, `{"a":1.}`, `{"a":-}`, `{"a":tru}`, `{"a" 1}`, `{"a":1 "b":2}`, `{"a":[1,]}`,
		`{"a":"` + "\x01" + `"}`, `{"a":"\x"}`, `{"a":"\u12"}`, ` { } `, `{}{}`, `{"data":["QQ=="]}`, `{"\u0061":[ ]}`, "{\"a\":\"\xff\"}",
		"{\"data\":\"QQ\r\r\r\r==\"}", `{"data":"QQ==QQ=="}`,
	} {
		f.Add([]byte(s), []byte{1, 1, 2})
	}
	f.Fuzz(func(t *testing.T, text, cuts []byte) {
		if deep(text) {
			t.Skip()
		}
		var want map[string]json.RawMessage
		valid := json.Unmarshal(text, &want) == nil && want != nil
		got := map[string]string{}
		d := upload.NewData(fuzzMax)
		defer d.Release()
		b, _ := open(t, "application/json", text, cuts)
		err := b.ReadObject(upload.NewObject(d, func(name []byte) bool { return string(name) == "a" }, func(name string, raw []byte) { got[name] = string(raw) }))
		if valid != (err == nil) {
			t.Fatalf("%q: error %v, encoding/json says valid: %v", text, err, valid)
		}
		if err != nil {
			return
		}
		raw, has := want["a"]
		if g, found := got["a"]; found != has || len(raw) < 2000 && !sameJSON(g, string(raw)) {
			t.Fatalf("%q: member a is %q (%v), want %q (%v)", text, g, found, raw, has)
		}
		raw, has = want["data"]
		err = d.Check()
		if found := err == nil || !strings.Contains(err.Error(), "field required"); found != has {
			t.Fatalf("%q: data found: %v, want %v", text, found, has)
		}
		if b, ok := wantBase64(raw); has && len(b) > 0 && ((err == nil) != ok || ok && d.V1() != jobs.Value(sha512.Sum512(b))) {
			t.Fatalf("%q: data error %v, want good: %v", text, err, ok)
		}
	})
}

// sameJSON compares raw JSON, ignoring surrounding white space.
func sameJSON(a, b string) bool { return strings.TrimSpace(a) == strings.TrimSpace(b) }
