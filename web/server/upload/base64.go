package upload

import (
	"encoding/base64"

	"workmanager/jobs"
)

// base64Decoder incrementally decodes padded standard base64, without line breaks, into a job's data.
// Invalid input is reported only at the end of the request, because a later "data" member may
// replace the value.
type base64Decoder struct {
	data     *Data
	carry    [4]byte // an incomplete group of four characters
	carryLen int
	ended    bool // padding was read
	out      *[Small]byte
}

func (d *base64Decoder) begin() {
	d.carryLen, d.ended = 0, false
	d.data.begin(false)
}

// reject marks the data as invalid base64.
func (d *base64Decoder) reject() {
	d.data.invalidErr = ErrBase64
	d.carryLen = 0
}

// Base64Advice follows the name of a field that is not valid base64.
const Base64Advice = `must be base64 with padding: for hello, send "aGVsbG8=" (printf hello | base64)`

// ErrBase64 is the error for a JSON member data that is not base64.
var ErrBase64 = jobs.Invalid("body", "data", "value_error.base64", "%s", Base64Advice)

// write decodes the next chunk. ok is false for invalid base64. An error, such as exceeding the
// size limit, ends the request.
func (d *base64Decoder) write(p []byte) (ok bool, err error) {
	if d.data.invalidErr != nil {
		return false, nil
	}

	for d.carryLen > 0 && len(p) > 0 {
		if p[0] < 0x20 {
			d.reject()
			return false, nil
		}
		d.carry[d.carryLen] = p[0]
		p = p[1:]
		if d.carryLen++; d.carryLen == 4 {
			d.carryLen = 0
			if ok, err := d.decodeGroups(d.carry[:]); !ok || err != nil {
				return ok, err
			}
		}
	}

	whole := len(p) &^ 3
	rest := p[whole:]
	for p = p[:whole]; len(p) > 0; {
		n := min(len(p), Small) // decodes to at most 3/4 of d.out
		if ok, err := d.decodeGroups(p[:n]); !ok || err != nil {
			return ok, err
		}
		p = p[n:]
	}

	for _, c := range rest {
		if c < 0x20 {
			d.reject()
			return false, nil
		}
		d.carry[d.carryLen] = c
		d.carryLen++
	}

	return true, nil
}

// decodeGroups decodes whole groups of four characters.
func (d *base64Decoder) decodeGroups(p []byte) (bool, error) {
	if d.out == nil {
		d.out = smallBuffers.Get().(*[Small]byte)
	}
	n, ok := DecodeBase64(d.out[:], p)
	if !ok || d.ended {
		d.reject()
		return false, nil
	}
	d.ended = p[len(p)-1] == '='
	return true, d.data.write(d.out[:n])
}

// finish is called at the end of the string.
func (d *base64Decoder) finish() {
	if d.carryLen != 0 && d.data.invalidErr == nil {
		d.reject()
	}
}

func (d *base64Decoder) release() {
	if d.out != nil {
		smallBuffers.Put(d.out)
		d.out = nil
	}
}

// DecodeBase64 decodes whole groups of four characters into dst. Unlike encoding/base64, it
// rejects line breaks.
func DecodeBase64(dst, src []byte) (n int, ok bool) {
	want := len(src) / 4 * 3
	if src[len(src)-1] == '=' {
		want--
		if src[len(src)-2] == '=' {
			want--
		}
	}
	n, err := base64.StdEncoding.Decode(dst, src)
	return n, err == nil && n == want // Decode skips line breaks, which makes n smaller
}
