package upload

import (
	"crypto/sha512"
	"hash"
	"sync"

	"workmanager/jobs"
)

// Data receives the data field of an HTTP request in chunks; of several such fields, the last wins. For a hash job, Data
// keeps the length and SHA-512, the job's first value (v1). A program job's input is written to a Store instead.
type Data struct {
	h          hash.Hash
	sum        jobs.Value
	max        int64
	n          int64
	isPresent  bool  // the body has a data field
	isRepeated bool  // the body has several
	isFile     bool  // the data is a multipart file; otherwise a hash job's data may not be empty
	invalidErr error // why the data is invalid

	fields []Field // the other fields of the body

	name      string // multipart file name; set only with a Store
	store     Store  // if nil, the data is hashed
	holdLimit int    // data of up to this many bytes is also buffered, in the field held
	held      []byte
}

var dataPool = sync.Pool{New: func() any { return &Data{h: sha512.New()} }}

// NewData returns a Data limited to max bytes. The caller must call Release.
func NewData(max int64) *Data {
	d := dataPool.Get().(*Data)
	d.h.Reset()
	*d = Data{h: d.h, max: max, held: d.held[:0]}
	return d
}

// Release returns d to the pool. d must not be used afterwards.
func (d *Data) Release() {
	if cap(d.held) > largeBufferSize {
		d.held = nil
	}
	d.store = nil
	dataPool.Put(d)
}

// begin starts a data field, discarding any previous data.
func (d *Data) begin(isFile bool) {
	if d.n > 0 {
		d.h.Reset()
	}
	d.isRepeated = d.isPresent
	d.n, d.isPresent, d.isFile, d.invalidErr = 0, true, isFile, nil
	d.held = d.held[:0]
	if d.store != nil {
		d.store.Begin()
	}
}

func (d *Data) write(p []byte) error {
	d.n += int64(len(p))
	if d.n > d.max {
		return TooLarge("has more than %d bytes, which is the limit", d.max)
	}
	if d.store != nil {
		_, err := d.store.Write(p)
		return err
	}
	if d.holdLimit > 0 && d.n <= int64(d.holdLimit) {
		d.held = append(d.held, p...)
	}
	_, _ = d.h.Write(p) // never fails
	return nil
}

// Check returns an error unless the data is valid for a hash job.
func (d *Data) Check() error {
	switch {
	case !d.isPresent:
		return d.missingError(errMissing)
	case d.invalidErr != nil:
		return d.invalidErr
	case d.n == 0 && !d.isFile:
		return errEmpty
	}
	return nil
}

// V1 returns SHA-512(data).
func (d *Data) V1() jobs.Value {
	d.h.Sum(d.sum[:0])
	return d.sum
}

var (
	errMissing = jobs.Invalid("body", "data", "value_error.missing", "field required")
	errEmpty   = jobs.Invalid("body", "data", "value_error.empty",
		"is empty; to hash zero bytes, send an empty file: multipart/form-data with a part named data that has a filename")
)

// TooLarge returns the error for a body or field that exceeds a limit.
func TooLarge(format string, args ...any) error {
	e := jobs.Invalid("body", "data", "value_error.too_large", format, args...)
	e.Code = jobs.CodeTooLarge
	return e
}
