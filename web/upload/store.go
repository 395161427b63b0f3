package upload

import "workmanager/jobs"

// Store takes the data of a job of a kind piece by piece, as it arrives.
type Store interface {
	// Begin starts new data and forgets earlier data.
	Begin()
	Write(p []byte) (int, error)
}

// HeldBytes is how much data of a JSON object comes before the member that says what
// to do with it.
const HeldBytes = largeRead

// StoreIn gives the data to a Store instead of hashing it, at most max bytes. It returns
// false if data has come that Hold has not kept.
func (d *Data) StoreIn(to Store, max int64) (bool, error) {
	switch {
	case d.to != nil:
		return true, nil
	case d.seen && d.n > int64(len(d.held)):
		return false, nil
	}
	d.to, d.max = to, max
	if !d.seen {
		return true, nil
	}
	to.Begin()
	_, err := to.Write(d.held)
	return true, err
}

// Hold keeps the data in memory beside its hash if it has at most n bytes.
func (d *Data) Hold(n int) { d.room = n }

// Held returns the data that Hold has kept. It is valid until Release.
func (d *Data) Held() []byte { return d.held }

// FileName returns the name of the file that the data came in, "" if it has none.
func (d *Data) FileName() string { return d.name }

// CheckInput returns the error of data that is the input of a job of a kind, which may
// be empty.
func (d *Data) CheckInput() error {
	if !d.seen {
		return d.missing(errNoInput)
	}
	return d.bad
}

// CheckOptionalInput is CheckInput for data that may be missing.
func (d *Data) CheckOptionalInput() error { return d.bad }

var errNoInput = jobs.Invalid("body", "data", "value_error.missing",
	"field required: nothing in the body is called data; if the body itself is the input, send it as application/octet-stream")

// takes reports whether the part of a form has the data. The input of a job of a kind
// may be called file as well.
func (d *Data) takes(part string) bool {
	return part == "data" || d.to != nil && part == "file"
}
