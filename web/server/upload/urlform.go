package upload

import "workmanager/jobs"

// urlForm is a streaming decoder for application/x-www-form-urlencoded: pairs separated by &, with
// percent-escapes and + for a space. Bytes from 0x80 up are passed through. The last pair named data wins.
type urlForm struct {
	d           *Data
	state       urlState
	esc         [2]byte // digits of the escape being read
	nesc        int     // how many of them have been read
	inEsc       bool
	key         []byte // the current pair's name, at most maxFieldBytes
	value       []byte // the current pair's value, at most maxFieldBytes; unused for data
	strict      bool   // a field that is not a parameter is an error
	isDataField bool   // the current pair is named data
	out         []byte // decoded data that is not yet written to d
}

// urlState is the part of a name=value pair that is being read.
type urlState uint8

const (
	urlKey urlState = iota
	urlValue
)

// urlSpecial marks the bytes with a special meaning in a form.
var urlSpecial = [256]bool{'&': true, '%': true, '+': true, ';': true}

func (f *urlForm) write(p []byte) error {
	for i := 0; i < len(p); {
		c := p[i]
		if f.inEsc {
			i++
			if unhex(c) < 0 {
				return malformedFormError("a % is not followed by two hexadecimal digits")
			}
			f.esc[f.nesc] = c
			if f.nesc++; f.nesc == 2 {
				f.inEsc, f.nesc = false, 0
				if err := f.put(byte(unhex(f.esc[0])<<4 | unhex(f.esc[1]))); err != nil {
					return err
				}
			}
			continue
		}

		if f.state == urlValue {
			if c == '%' && i+2 < len(p) {
				// The whole escape is in this chunk.
				hi, lo := unhexTable[p[i+1]], unhexTable[p[i+2]]
				if hi|lo > 0xF {
					return malformedFormError("a % is not followed by two hexadecimal digits")
				}
				if !f.isDataField {
					f.value = appendBounded(f.value, hi<<4|lo)
				} else {
					f.out = append(f.out, hi<<4|lo)
					if len(f.out) >= Small {
						if err := f.flush(); err != nil {
							return err
						}
					}
				}
				i += 3
				continue
			}

			run := i
			for run < len(p) && !urlSpecial[p[run]] {
				run++
			}
			if run > i {
				if !f.isDataField {
					f.value = appendBounded(f.value, p[i:run]...)
				} else if err := f.appendData(p[i:run]); err != nil {
					return err
				}
				i = run
				continue
			}
		}

		i++
		switch {
		case c == '%':
			f.inEsc = true
		case c == ';':
			return malformedFormError("it contains a bare ;, write %3B instead")
		case c == '&':
			if err := f.endPair(); err != nil {
				return err
			}
		case c == '=' && f.state == urlKey:
			f.beginValue()
		case c == '+':
			if err := f.put(' '); err != nil {
				return err
			}
		default:
			if err := f.put(c); err != nil {
				return err
			}
		}
	}

	return f.flush()
}

func (f *urlForm) finish() error {
	if f.inEsc {
		return malformedFormError("it ends within a %-escape")
	}
	return f.endPair()
}

// put appends one decoded byte to the current name or value.
func (f *urlForm) put(c byte) error {
	if f.state == urlKey {
		f.key = appendBounded(f.key, c)
		return nil
	}
	if !f.isDataField {
		f.value = appendBounded(f.value, c)
		return nil
	}
	if f.out = append(f.out, c); len(f.out) >= Small {
		return f.flush()
	}
	return nil
}

// appendData appends a run of unescaped bytes to the data.
func (f *urlForm) appendData(run []byte) error {
	if len(run) <= 64 {
		if f.out = append(f.out, run...); len(f.out) < Small {
			return nil
		}
		return f.flush()
	}
	if err := f.flush(); err != nil {
		return err
	}
	return f.d.write(run)
}

func (f *urlForm) flush() error {
	if len(f.out) == 0 {
		return nil
	}
	err := f.d.write(f.out)
	f.out = f.out[:0]
	return err
}

func (f *urlForm) beginValue() {
	f.state = urlValue
	if f.isDataField = string(f.key) == "data"; f.isDataField {
		f.out = f.out[:0]
		f.d.begin(false)
	}
}

func (f *urlForm) endPair() error {
	if f.state == urlKey && len(f.key) > 0 {
		f.beginValue() // a name without = has the empty value
	}
	if name := string(f.key); !f.isDataField && name != "" {
		if f.strict && !IsParameter(name) {
			return jobs.Invalid("body", jobs.Clip(name), "value_error.extra", "no such form field; remove it, or send raw bytes as application/octet-stream")
		}
		f.d.addField(name, string(f.value))
	}
	err := f.flush()
	f.state, f.key, f.value, f.isDataField = urlKey, f.key[:0], f.value[:0], false
	return err
}

// appendBounded appends to a name or value, up to maxFieldBytes.
func appendBounded(b []byte, more ...byte) []byte {
	return append(b, more[:min(len(more), maxFieldBytes-len(b))]...)
}

func malformedFormError(what string) error {
	return jobs.Invalid("body", "data", "value_error.urlencoded",
		"the urlencoded form is malformed: %s; send raw bytes as application/octet-stream", what)
}

// unhexTable is a lookup table for unhex, with 0xFF for bytes that are not hexadecimal digits.
var unhexTable = func() (t [256]byte) {
	for i := range t {
		t[i] = byte(unhex(byte(i)))
	}
	return t
}()

// unhex returns the value of a hexadecimal digit, -1 for another byte.
func unhex(c byte) int {
	switch {
	case '0' <= c && c <= '9':
		return int(c - '0')
	case 'a' <= c && c <= 'f':
		return int(c-'a') + 10
	case 'A' <= c && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}
