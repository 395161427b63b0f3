package upload

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"strings"
	"sync"

	"workmanager/jobs"
)

// Form is how a request body encodes a job's data: as raw bytes, or in a field named "data".
type Form struct {
	kind          formKind
	boundary      string // multipart boundary
	isDeclaredRaw bool   // the client declared raw bytes
}

type formKind uint8

const (
	raw        formKind = iota // the body is the data itself
	formData                   // multipart/form-data
	urlEncoded                 // may turn out to be raw; see readURLEncoded
	jsonObject
)

// FormOf returns the encoding of r's body, based on its media type and ignoring any charset.
func FormOf(r *http.Request) (Form, error) {
	contentType := ""
	if v := r.Header["Content-Type"]; len(v) > 0 { // Get would make the name canonical first
		contentType = v[0]
	}

	media, _, _ := strings.Cut(contentType, ";")
	switch media = strings.TrimSpace(media); {
	case media == "":
	case strings.EqualFold(media, "application/octet-stream"):
		return Form{isDeclaredRaw: true}, nil
	case strings.EqualFold(media, "application/x-www-form-urlencoded"):
		return Form{kind: urlEncoded}, nil
	case strings.EqualFold(media, "application/json"):
		return Form{kind: jsonObject}, nil
	case strings.EqualFold(media, "multipart/form-data"):
		_, params, err := mime.ParseMediaType(contentType)
		if err != nil {
			return Form{}, jobs.Errorf(jobs.CodeMalformed, "invalid Content-Type %q", jobs.Clip(contentType))
		}
		boundary := params["boundary"]
		if boundary == "" {
			return Form{}, jobs.Errorf(jobs.CodeMalformed, "Content-Type: multipart/form-data without a boundary")
		}
		return Form{kind: formData, boundary: boundary}, nil
	}

	return Form{}, nil
}

// RawForm returns the form of a body that is the data itself, whatever its media type.
func RawForm() Form { return Form{isDeclaredRaw: true} }

// Raw reports whether the body is the data itself.
func (f Form) Raw() bool { return f.kind == raw }

// Multipart reports whether the body is multipart/form-data.
func (f Form) Multipart() bool { return f.kind == formData }

// HasFields reports whether the body may be a form with fields other than data.
func (f Form) HasFields() bool { return f.kind == formData || f.kind == urlEncoded }

// JSON reports whether the body is a JSON object.
func (f Form) JSON() bool { return f.kind == jsonObject }

// encodingOverhead is the allowance for boundaries, headers, other fields and white space.
const encodingOverhead = 1 << 20

// MaxBody returns the body size limit for data of at most max bytes.
func (f Form) MaxBody(max int64) int64 {
	switch f.kind {
	case formData:
		return max + encodingOverhead
	case urlEncoded:
		return 3*max + encodingOverhead
	case jsonObject:
		return 2*max + encodingOverhead // base64 takes 4/3, plus JSON escapes
	}
	return max
}

// CheckEncoding rejects any Content-Encoding other than identity.
func CheckEncoding(r *http.Request) error {
	for _, v := range r.Header["Content-Encoding"] {
		if v != "" && !strings.EqualFold(v, "identity") {
			return jobs.Errorf(jobs.CodeUnsupported, "Content-Encoding: %s is not supported; send the body uncompressed", jobs.Clip(v))
		}
	}
	return nil
}

// ReadData decodes the whole body into d. An error ends the request; problems with the data
// itself are reported by d.Check.
func (b *Body) ReadData(f Form, d *Data) error {
	return b.withBuffer(func(buf []byte) error {
		switch f.kind {
		case formData:
			return b.readMultipart(f.boundary, d, buf)
		case urlEncoded:
			return b.readURLEncoded(d, buf)
		case jsonObject:
			o := NewObject(d, func(name []byte) bool { d.addField(string(name), ""); return false }, nil)
			defer o.data.release()
			err := b.copyToDecoder(buf, 0, o)
			if e, ok := errors.AsType[*syntaxError](err); ok {
				d.isPresent, d.invalidErr = true, jobs.Invalid("body", "data", "value_error.json", "%s", e.e.Msg)
				return nil
			}
			return err
		}
		if f.isDeclaredRaw {
			return b.copyToDecoder(buf, 0, rawData{d})
		}
		return b.readUndeclared(d, buf, 0)
	})
}

// ReadObject parses the whole body as a JSON object.
func (b *Body) ReadObject(o *Object) error {
	defer o.data.release()
	return b.withBuffer(func(buf []byte) error { return b.copyToDecoder(buf, 0, o) })
}

// decoder consumes a body in chunks, followed by a call to finish.
type decoder interface {
	write(p []byte) error
	finish() error
}

// rawData is the decoder of a body that is the data itself.
type rawData struct{ d *Data }

func (f rawData) write(p []byte) error {
	if !f.d.isPresent {
		f.d.begin(false)
	}
	return f.d.write(p)
}

func (f rawData) finish() error { return f.write(nil) }

// A body that starts with dataFieldPrefix is a form, regardless of its other fields.
const dataFieldPrefix = "data="

// readURLEncoded reads a urlencoded form, or raw bytes that curl sent with the same media type. The
// first len(buf) bytes decide which.
func (b *Body) readURLEncoded(d *Data, buf []byte) error {
	n, complete := 0, false
	for n < len(buf) && !complete {
		m, err := b.Read(buf[n:])
		if err != nil && err != io.EOF {
			return err
		}
		n += m

		if bytes.HasPrefix(buf[:n], []byte(dataFieldPrefix)) {
			return b.copyToDecoder(buf, n, &urlForm{d: d})
		}
		complete = err == io.EOF || int64(n) == b.length
		if n > maxFieldBytes && !bytes.ContainsRune(buf[:maxFieldBytes], '=') { // too long for a field name
			break
		}
	}

	if isForm(buf[:n], complete) {
		return b.copyToDecoder(buf, n, &urlForm{d: d, strict: true})
	}
	b.rawFallback = true
	return b.readUndeclared(d, buf, n)
}

// copyToDecoder copies the body to dec through buf, whose first n bytes were already read.
func (b *Body) copyToDecoder(buf []byte, n int, dec decoder) error {
	for {
		if n > 0 {
			if err := dec.write(buf[:n]); err != nil {
				return err
			}
		}
		var err error
		if n, err = b.Read(buf); err == io.EOF {
			return dec.finish()
		} else if err != nil {
			return err
		}
	}
}

var partReaders = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, largeBufferSize) }}

// readMultipart reads the last part named "data", with NextRawPart because NextPart would decode
// quoted-printable and so change the bytes.
func (b *Body) readMultipart(boundary string, d *Data, buf []byte) error {
	br := partReaders.Get().(*bufio.Reader)
	br.Reset(b)
	defer func() { br.Reset(nil); partReaders.Put(br) }()

	readError := func(err error) error {
		switch {
		case b.err != nil && b.err != io.EOF:
			return b.err
		case b.n == 0:
			return nil // empty body; Data.Check reports the missing data
		}
		return jobs.Errorf(jobs.CodeMalformed, "multipart/form-data: the body is malformed after %d bytes: a part or the closing boundary is missing", b.n)
	}

	parts := multipart.NewReader(br, boundary)
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { // not errors.Is: a wrapped EOF means a truncated body
			break
		}
		if err != nil {
			return readError(err)
		}

		disposition, params, err := mime.ParseMediaType(part.Header.Get("Content-Disposition"))
		if err != nil || disposition != "form-data" {
			continue
		}
		if name := params["name"]; !d.isDataPart(name) {
			value, err := io.ReadAll(io.LimitReader(part, maxFieldBytes))
			if err != nil {
				return readError(err)
			}
			d.addField(name[:min(len(name), maxFieldBytes)], string(value))
			continue
		}

		_, isFile := params["filename"]
		d.begin(isFile)
		if d.store != nil {
			d.name = part.FileName()
		}

		for {
			n, err := part.Read(buf)
			if err := d.write(buf[:n]); err != nil {
				return err
			}
			if err == io.EOF {
				break
			}
			if err != nil {
				return readError(err)
			}
		}
	}

	for { // discard the epilogue, but detect a truncated body
		if _, err := br.Discard(largeBufferSize); err == io.EOF {
			return nil
		} else if err != nil {
			return readError(err)
		}
	}
}
