package upload

import (
	"crypto/sha512"
	"hash"
	"sync"

	"workmanager/jobs"
)

// Data takes the data of one job as it arrives and keeps only its length and
// its SHA-512, which is the job's v1. Where data begins again, the last counts.
// The data of a job of a kind goes to a Store instead: see StoreIn.
type Data struct {
	h    hash.Hash
	sum  jobs.Value
	max  int64
	n    int64
	seen bool  // data was found
	file bool  // it came as a file, which alone may be empty
	bad  error // why what was found is not data

	fields []Field // the other fields of the body

	name string // of the file, with a Store
	to   Store  // nil: the data is hashed
	room int    // how much of it Hold keeps
	held []byte
}

var pool = sync.Pool{New: func() any { return &Data{h: sha512.New()} }}

// NewData returns a Data of at most max bytes, to be released.
func NewData(max int64) *Data {
	d := pool.Get().(*Data)
	d.h.Reset()
	*d = Data{h: d.h, max: max, held: d.held[:0]}
	return d
}

// Release returns its memory. d must not be used afterwards.
func (d *Data) Release() {
	if cap(d.held) > largeRead {
		d.held = nil
	}
	d.to = nil
	pool.Put(d)
}

// begin starts new data and forgets earlier data.
func (d *Data) begin(file bool) {
	if d.n > 0 {
		d.h.Reset()
	}
	d.n, d.seen, d.file, d.bad = 0, true, file, nil
	d.held = d.held[:0]
	if d.to != nil {
		d.to.Begin()
	}
}

func (d *Data) write(p []byte) error {
	d.n += int64(len(p))
	if d.n > d.max {
		return TooLarge("has more than %d bytes, which is the limit", d.max)
	}
	if d.to != nil {
		_, err := d.to.Write(p)
		return err
	}
	if d.room > 0 && d.n <= int64(d.room) {
		d.held = append(d.held, p...)
	}
	_, _ = d.h.Write(p) // never fails
	return nil
}

// Check returns the error of the data, nil if a job can have it.
func (d *Data) Check() error {
	switch {
	case !d.seen:
		return d.missing(errMissing)
	case d.bad != nil:
		return d.bad
	case d.n == 0 && !d.file:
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
		"is empty; to hash nothing send an empty file: multipart/form-data with a part named data that has a filename")
)

// TooLarge returns the error for a body, or a part of it, over a limit.
func TooLarge(format string, args ...any) error {
	e := jobs.Invalid("body", "data", "value_error.too_large", format, args...)
	e.Code = jobs.CodeTooLarge
	return e
}
