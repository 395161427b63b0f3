package upload

import "workmanager/jobs"

// Store receives a program job's input in chunks.
type Store interface {
	// Begin starts a data field, discarding any previous data.
	Begin()
	Write(p []byte) (int, error)
}

// HeldBytes is how much data is buffered in case "kind" follows "data" in a JSON job. Only "kind" shows
// that the job is a program job, whose data must be stored rather than just hashed.
const HeldBytes = largeBufferSize

// StoreIn sends up to max bytes of the request's data field to a Store. By default d keeps only the field's SHA-512,
// which is all that a hash job needs. StoreIn returns false if it is called too late: some data has already been hashed
// and discarded, because Hold did not buffer it.
func (d *Data) StoreIn(to Store, max int64) (bool, error) {
	switch {
	case d.store != nil:
		return true, nil
	case d.isPresent && d.n > int64(len(d.held)):
		return false, nil
	}
	d.store, d.max = to, max
	if !d.isPresent {
		return true, nil
	}
	to.Begin()
	_, err := to.Write(d.held)
	return true, err
}

// Hold buffers up to n bytes of data in addition to hashing.
func (d *Data) Hold(n int) { d.holdLimit = n }

// Held returns the data buffered by Hold. The slice is valid until Release.
func (d *Data) Held() []byte { return d.held }

// FileName returns the data's multipart file name, or "".
func (d *Data) FileName() string { return d.name }

// CheckInput returns an error unless the data is valid as a program job's input, which may be
// empty.
func (d *Data) CheckInput() error {
	if !d.isPresent {
		return d.missingError(errNoInput)
	}
	if d.isRepeated {
		return jobs.Invalid("body", "data", "value_error.repeated", "is given more than once, but a job has one input; submit a job for each")
	}
	return d.invalidErr
}

// IsPresent reports whether the body has a data field.
func (d *Data) IsPresent() bool { return d.isPresent }

// CheckOptionalInput is CheckInput for data that may be missing.
func (d *Data) CheckOptionalInput() error { return d.invalidErr }

var errNoInput = jobs.Invalid("body", "data", "value_error.missing",
	"field required: the body has no field named data; if the body itself is the input, send it as application/octet-stream")

// isDataPart reports whether the named multipart part holds the data. A program job's input may
// also be named "file".
func (d *Data) isDataPart(part string) bool {
	return part == "data" || d.store != nil && part == "file"
}
