package upload

import (
	"bytes"
	"errors"
	"unicode/utf8"

	"workmanager/jobs"
)

// Object is a streaming parser for a JSON object, with bounded memory. The "data" member is
// decoded from base64 into a Data, selected members are captured as raw JSON, and the rest is
// only validated.
//
// The syntax is the same as in encoding/json, except that nesting is limited to MaxDepth and a
// leading byte order mark is skipped. Names are case-sensitive, and the last duplicate wins.
type Object struct {
	data     base64Decoder
	selects  func(name []byte) bool
	onMember func(name string, raw []byte)

	isDataString bool // the last member "data" is a string

	state    jsonState
	stack    []byte // the open brackets: { or [
	inKey    bool   // the string being read is a member's name
	rest     string // the unread part of true, false or null
	bomLen   int    // bytes of the byte order mark read so far
	hex      uint32 // the \u escape being read
	nhex     int    // digits of that escape read so far
	name     []byte // the member's decoded name, truncated after maxName
	member   memberKind
	raw      []byte // the captured member's text, truncated after rawLimit
	rawLimit int
	err      error
}

// NewObject returns an Object that decodes the "data" member into d. For any other member, if
// selects returns true, onMember is called with the raw JSON. Both functions may be nil.
func NewObject(d *Data, selects func(name []byte) bool, onMember func(name string, raw []byte)) *Object {
	return &Object{data: base64Decoder{data: d}, selects: selects, onMember: onMember, rawLimit: maxRaw}
}

// Keep sets the size limit for captured members. A longer value is truncated to n+1 bytes, so
// that the caller can detect the overflow.
func (o *Object) Keep(n int) { o.rawLimit = n }

// Parse parses a complete object from memory.
func (o *Object) Parse(text []byte) error {
	defer o.data.release()
	if err := o.write(text); err != nil {
		return err
	}
	return o.finish()
}

// memberKind is what the parser does with the current top-level member.
type memberKind uint8

const (
	memberSkip memberKind = iota // only validate it
	memberData                   // decode it from base64 into the Data
	memberKeep                   // capture its text for onMember
)

// Limits on the parser's memory.
const (
	MaxDepth = 1000
	maxName  = 64
	maxRaw   = 2 << 10 // default for Keep
)

type jsonState uint8

const (
	stTop        jsonState = iota // before the object
	stKeyOrEnd                    // after {
	stKey                         // after a comma in an object
	stColon                       // after a name
	stValue                       // after a colon, or a comma in an array
	stValueOrEnd                  // after [
	stAfter                       // after a value
	stString                      // in a string
	stEscape                      // after a backslash in a string
	stHex                         // in the digits of a \u escape
	stMinus                       // after a number's minus sign
	stZero                        // after a number's leading 0
	stDigits                      // in the integer part
	stDot                         // after the decimal point
	stFraction                    // in the digits after the point
	stE                           // after the e or E of an exponent
	stESign                       // after the exponent's sign
	stExponent                    // in the exponent's digits
	stLiteral                     // in true, false or null
	stEnd                         // after the object
)

// syntaxError is the error for text that is not a JSON object.
type syntaxError struct{ e *jobs.Error }

func (s *syntaxError) Error() string { return s.e.Msg }
func (s *syntaxError) Unwrap() error { return s.e }

// IsSyntaxError reports whether err is about text that is not a JSON object.
func IsSyntaxError(err error) bool {
	_, ok := errors.AsType[*syntaxError](err)
	return ok
}

// ByteOrderMark is the prefix that many editors add to UTF-8 text.
const ByteOrderMark = "\xEF\xBB\xBF"

// errUTF16 is the error for text with zero bytes or a UTF-16 byte order mark.
func errUTF16() error { return errSyntax("it is in UTF-16; save it as UTF-8") }

func errSyntax(what string) error {
	return &syntaxError{jobs.Errorf(jobs.CodeMalformed, "this is not a JSON object: %s", what)}
}

func (o *Object) finish() error {
	if o.err == nil && o.state != stEnd {
		o.err = errSyntax("it ends too soon")
	}
	return o.err
}

// write parses the next chunk. Errors are sticky.
func (o *Object) write(c []byte) error {
	for i := 0; i < len(c) && o.err == nil; {
		if o.state == stString {
			i += o.scanString(c[i:])
			continue
		}
		b := c[i]
		if o.scanNumber(b) {
			i++
			continue
		}
		i++
		o.step(b)
	}
	return o.err
}

// capture appends to the raw text of a selected member.
func (o *Object) capture(b ...byte) {
	if o.member == memberKeep && len(o.raw) <= o.rawLimit {
		o.raw = append(o.raw, b[:min(len(b), o.rawLimit+1-len(o.raw))]...)
	}
}

// scanString consumes string bytes through the next quote or backslash, or to the end of c, and
// returns the count.
func (o *Object) scanString(c []byte) int {
	n := 0
	if !o.inKey && o.member == memberData && len(o.stack) == 1 {
		// Fast path for "data", which can be large. The base64 decoder rejects every byte that is
		// invalid in a JSON string, so only the delimiters need to be found here.
		n = bytes.IndexByte(c, '"')
		if n < 0 {
			n = len(c)
		}
		if e := bytes.IndexByte(c[:n], '\\'); e >= 0 {
			n = e
		}

		if ok, err := o.data.write(c[:n]); err != nil {
			o.err = err
			return n
		} else if !ok {
			for _, b := range c[:n] {
				if b < 0x20 {
					o.err = errSyntax("a string contains a control character")
					return n
				}
			}
		}
	} else {
		for n < len(c) && c[n] >= 0x20 && c[n] != '"' && c[n] != '\\' {
			n++
		}
		o.appendText(c[:n])
	}

	if n == len(c) {
		return n
	}
	switch b := c[n]; b {
	case '"':
		o.capture(b)
		o.endString()
	case '\\':
		o.capture(b)
		o.state = stEscape
	default:
		o.err = errSyntax("a string contains a control character")
	}
	return n + 1
}

// appendText consumes unescaped bytes of any string other than "data".
func (o *Object) appendText(b []byte) {
	if !o.inMemberName() {
		o.capture(b...)
	} else if room := maxName + 1 - len(o.name); room > 0 {
		o.name = append(o.name, b[:min(room, len(b))]...)
	}
}

// inMemberName reports whether the current string is the name of a top-level member.
func (o *Object) inMemberName() bool { return o.inKey && len(o.stack) == 1 }

// appendEscaped consumes the character that an escape sequence stands for.
func (o *Object) appendEscaped(r rune) {
	switch {
	case o.inMemberName():
		if len(o.name) <= maxName {
			o.name = utf8.AppendRune(o.name, r)
		}
	case !o.inKey && o.member == memberData && len(o.stack) == 1:
		if r < 0x20 || r >= utf8.RuneSelf {
			o.data.reject()
			return
		}
		if _, err := o.data.write([]byte{byte(r)}); err != nil {
			o.err = err
		}
	}
}

func (o *Object) endString() {
	if o.inKey {
		o.inKey = false
		o.state = stColon
		if len(o.stack) == 1 {
			o.chooseMember()
		}
		return
	}
	if o.member == memberData && len(o.stack) == 1 {
		o.data.finish()
	}
	o.endValue()
}

// chooseMember decides how to handle the member whose name was just read.
func (o *Object) chooseMember() {
	o.raw = o.raw[:0]
	switch {
	case string(o.name) == "data":
		o.member = memberData
	case o.selects != nil && o.selects(o.name):
		o.member = memberKeep
	default:
		o.member = memberSkip
	}
}

// step consumes a byte that is not plain string content or part of a number.
func (o *Object) step(b byte) {
	blank := b == ' ' || b == '\t' || b == '\r' || b == '\n'
	if b == 0 && o.state != stTop {
		o.err = errUTF16()
		return
	}

	switch o.state {
	case stEscape:
		o.capture(b)
		o.escape(b)
	case stHex:
		o.capture(b)
		o.hexDigit(b)
	case stLiteral:
		o.capture(b)
		if b != o.rest[0] {
			o.err = errSyntax("a literal is not true, false or null")
			return
		}
		if o.rest = o.rest[1:]; o.rest == "" {
			o.endValue()
		}
	case stTop:
		switch {
		case o.bomLen < len(ByteOrderMark) && b == ByteOrderMark[o.bomLen]:
			o.bomLen++
		case o.bomLen > 0 && o.bomLen < len(ByteOrderMark):
			o.err = errSyntax("it does not begin with {")
		case blank:
		case b == '{':
			o.push(b)
		case b == '[':
			o.err = errSyntax("it is an array; send a single object, or one object per line to /v1/jobs/batch")
		case b == 0 || b >= 0xFE:
			o.err = errUTF16()
		default:
			o.err = errSyntax("it does not begin with {")
		}
	case stEnd:
		if !blank {
			o.err = errSyntax("more text follows it")
		}
	default:
		if len(o.stack) > 1 || o.state == stValue || o.state == stValueOrEnd {
			if o.member == memberKeep && !(blank && len(o.raw) == 0) {
				o.capture(b)
			}
		}
		if !blank {
			o.scanStructure(b)
		}
	}
}

// scanStructure consumes a bracket, a separator, or the first byte of a name or value.
func (o *Object) scanStructure(b byte) {
	switch o.state {
	case stKeyOrEnd, stKey:
		switch {
		case b == '"':
			o.inKey, o.state = true, stString
			if len(o.stack) == 1 {
				o.name = o.name[:0]
			}
		case b == '}' && o.state == stKeyOrEnd:
			o.pop()
		default:
			o.err = errSyntax("a member's name must be in quotes")
		}
	case stColon:
		if b != ':' {
			o.err = errSyntax("a colon is missing after a name")
			return
		}
		o.state = stValue
	case stValueOrEnd:
		if b == ']' {
			o.pop()
			return
		}
		o.beginValue(b)
	case stValue:
		o.beginValue(b)
	case stAfter:
		top := o.stack[len(o.stack)-1]
		switch {
		case b == ',' && top == '{':
			o.state = stKey
		case b == ',' && top == '[':
			o.state = stValue
		case b == '}' && top == '{', b == ']' && top == '[':
			o.pop()
		default:
			o.err = errSyntax("a comma or a bracket is missing after a value")
		}
	}
}

func (o *Object) beginValue(b byte) {
	if o.member == memberData && len(o.stack) == 1 {
		o.data.begin()
		o.isDataString = b == '"'
		if !o.isDataString {
			o.data.reject()
		}
	}

	switch {
	case b == '"':
		o.state = stString
	case b == '{' || b == '[':
		o.push(b)
	case b == '-':
		o.state = stMinus
	case b == '0':
		o.state = stZero
	case b >= '1' && b <= '9':
		o.state = stDigits
	case b == 't':
		o.state, o.rest = stLiteral, "rue"
	case b == 'f':
		o.state, o.rest = stLiteral, "alse"
	case b == 'n':
		o.state, o.rest = stLiteral, "ull"
	default:
		o.err = errSyntax("a value is missing")
	}
}

func (o *Object) push(b byte) {
	if len(o.stack) >= MaxDepth {
		o.err = errSyntax("it is nested too deeply")
		return
	}
	o.stack = append(o.stack, b)
	if b == '{' {
		o.state = stKeyOrEnd
	} else {
		o.state = stValueOrEnd
	}
}

func (o *Object) pop() {
	o.stack = o.stack[:len(o.stack)-1]
	if len(o.stack) == 0 {
		o.state = stEnd
		return
	}
	o.endValue()
}

func (o *Object) endValue() {
	o.state = stAfter
	if len(o.stack) == 1 && o.member == memberKeep {
		o.onMember(string(o.name), o.raw)
		o.member = memberSkip
	}
}

func (o *Object) escape(b byte) {
	o.state = stString
	switch b {
	case '"', '\\', '/':
		o.appendEscaped(rune(b))
	case 'b':
		o.appendEscaped('\b')
	case 'f':
		o.appendEscaped('\f')
	case 'n':
		o.appendEscaped('\n')
	case 'r':
		o.appendEscaped('\r')
	case 't':
		o.appendEscaped('\t')
	case 'u':
		o.state, o.hex, o.nhex = stHex, 0, 0
	default:
		o.err = errSyntax("an escape in a string is unknown")
	}
}

func (o *Object) hexDigit(b byte) {
	d := unhex(b)
	if d < 0 {
		o.err = errSyntax("a \\u is not followed by four hexadecimal digits")
		return
	}
	o.hex = o.hex<<4 | uint32(d)
	if o.nhex++; o.nhex == 4 {
		o.state = stString
		o.appendEscaped(rune(o.hex)) // a surrogate becomes U+FFFD; no known name has one
	}
}

// scanNumber reports whether it consumed b as part of a number. If b ends the number, the caller
// must still process b.
func (o *Object) scanNumber(b byte) bool {
	digit := b >= '0' && b <= '9'
	next := o.state
	switch o.state {
	case stMinus:
		switch {
		case b == '0':
			next = stZero
		case digit:
			next = stDigits
		default:
			o.err = errSyntax("a number has no digits")
			return true
		}
	case stZero, stDigits:
		switch {
		case digit && o.state == stDigits:
		case b == '.':
			next = stDot
		case b == 'e' || b == 'E':
			next = stE
		default:
			o.endValue()
			return false
		}
	case stDot, stFraction:
		switch {
		case digit:
			next = stFraction
		case (b == 'e' || b == 'E') && o.state == stFraction:
			next = stE
		case o.state == stFraction:
			o.endValue()
			return false
		default:
			o.err = errSyntax("a number has no digits after its point")
			return true
		}
	case stE, stESign, stExponent:
		switch {
		case digit:
			next = stExponent
		case (b == '+' || b == '-') && o.state == stE:
			next = stESign
		case o.state == stExponent:
			o.endValue()
			return false
		default:
			o.err = errSyntax("a number has no exponent after its e")
			return true
		}
	default:
		return false
	}

	o.capture(b)
	o.state = next
	return true
}
