package wire

import (
	"encoding/hex"
	"encoding/json"
	"strconv"
	"unicode/utf8"

	"workmanager/jobs"
)

// codec encodes values by appending to b, or decodes them from b. Each method does both, so a JSON member is declared
// once and the two directions cannot differ. In each method, the parameter "name" is the literal text before the value,
// such as `,"rate":`.
//
// Decoding fails on any text that codec would not write. The remaining input is then empty, and the
// decoded values are invalid.
type codec struct {
	b          []byte
	isDecoding bool
	offset     int // the index in b of the next byte to decode
	hasFailed  bool
}

func (c *codec) fail() { c.offset, c.hasFailed = len(c.b), true }

// unread returns the input that has not been read.
func (c *codec) unread() []byte { return c.b[c.offset:] }

// isComplete reports whether the whole input was decoded without a failure. A final newline is allowed.
func (c *codec) isComplete() bool {
	isAtEnd := c.offset == len(c.b) || string(c.unread()) == "\n"
	return isAtEnd && !c.hasFailed
}

// consume skips text if the unread input starts with it, and reports whether it did.
func (c *codec) consume(text string) bool {
	end := c.offset + len(text)
	if end > len(c.b) || string(c.b[c.offset:end]) != text {
		return false
	}
	c.offset = end
	return true
}

// literal encodes or decodes text that is always present.
func (c *codec) literal(text string) {
	if !c.isDecoding {
		c.b = append(c.b, text...)
	} else if !c.consume(text) {
		c.fail()
	}
}

// optionalLiteral encodes or decodes optional text, and reports whether it is present.
// Decoding ignores isPresent.
func (c *codec) optionalLiteral(text string, isPresent bool) bool {
	if c.isDecoding {
		return c.consume(text)
	}
	if isPresent {
		c.b = append(c.b, text...)
	}
	return isPresent
}

// member encodes or decodes the name of a member, and reports whether its value follows. An optional
// member is omitted if its value is zero.
func (c *codec) member(name string, isZero bool, kind presence) bool {
	if kind == optional {
		return c.optionalLiteral(name, !isZero)
	}
	c.literal(name)
	return true
}

// presence is whether a member is required or may be omitted.
type presence bool

const (
	required presence = false
	optional presence = true
)

// list encodes an array of n items, or decodes one of any length. It calls item for each.
func (c *codec) list(name string, n int, item func(i int)) {
	c.literal(name + "[")
	for i := 0; c.isDecoding || i < n; i++ {
		if c.isDecoding && i == 0 && c.consume("]") {
			return
		}
		if i > 0 && !c.optionalLiteral(",", true) {
			break
		}
		item(i)
	}
	c.literal("]")
}

// hex encodes or decodes v as hexadecimal digits. Decoding accepts upper and lower case.
func (c *codec) hex(name string, v []byte) {
	c.literal(name)
	if !c.isDecoding {
		c.b = hex.AppendEncode(c.b, v)
		return
	}
	end := c.offset + hex.EncodedLen(len(v))
	if end > len(c.b) {
		c.fail()
	} else if _, err := hex.Decode(v, c.b[c.offset:end]); err != nil {
		c.fail()
	} else {
		c.offset = end
	}
}

func (c *codec) id(name string, id *jobs.ID) {
	c.hex(name, id[:4])
	c.hex("-", id[4:6])
	c.hex("-", id[6:8])
	c.hex("-", id[8:10])
	c.hex("-", id[10:])
}

// number encodes or decodes an integer. Decoding fails if the number is negative or overflows T. It stops
// before a fraction or an exponent, so that the next literal fails.
func number[T int | uint16 | uint64](c *codec, name string, v *T, kind presence) {
	if !c.member(name, *v == 0, kind) {
		return
	}

	if !c.isDecoding {
		if *v < 0 {
			c.b = strconv.AppendInt(c.b, int64(*v), 10)
		} else {
			c.b = strconv.AppendUint(c.b, uint64(*v), 10)
		}
		return
	}

	text := c.unread()
	n := countDigits(text)
	if !isIntegerPart(text[:n]) || n > 19 { // any number of 19 digits fits in a uint64
		c.fail()
		return
	}

	var u uint64
	for _, d := range text[:n] {
		u = 10*u + uint64(d-'0')
	}
	c.offset += n
	if *v = T(u); *v < 0 || uint64(*v) != u {
		c.fail()
	}
}

// countDigits returns the number of decimal digits at the start of text.
func countDigits(text []byte) int {
	for i, d := range text {
		if d < '0' || d > '9' {
			return i
		}
	}
	return len(text)
}

// isIntegerPart reports whether digits may start a JSON number: there is at least one, and no leading zero.
func isIntegerPart(digits []byte) bool {
	if len(digits) > 1 {
		return digits[0] != '0'
	}
	return len(digits) == 1
}

// float encodes or decodes a finite number without an exponent.
func (c *codec) float(name string, v *float64, kind presence) {
	if !c.member(name, *v == 0, kind) {
		return
	}

	if !c.isDecoding {
		c.b = strconv.AppendFloat(c.b, *v, 'f', -1, 64)
		return
	}

	text := c.unread()
	minus := 0
	if len(text) > 0 && text[0] == '-' {
		minus = 1
	}
	n := minus + countDigits(text[minus:])
	isInvalid := !isIntegerPart(text[minus:n])
	if n < len(text) && text[n] == '.' {
		fraction := countDigits(text[n+1:])
		n += 1 + fraction
		isInvalid = isInvalid || fraction == 0
	}
	if isInvalid {
		c.fail()
		return
	}

	var err error
	if *v, err = strconv.ParseFloat(string(text[:n]), 64); err != nil {
		c.fail()
		return
	}
	c.offset += n
}

// text encodes or decodes a string. Decoding fails if the string has an escape or is not ASCII.
func (c *codec) text(name string, v *string, kind presence) {
	if !c.member(name, *v == "", kind) {
		return
	}
	if !c.isDecoding {
		c.b = appendString(c.b, *v)
		return
	}
	c.literal(`"`)
	n := unescapedPrefix(c.unread())
	*v = string(c.unread()[:n])
	c.offset += n
	c.literal(`"`)
}

// unescapedPrefix returns the length of the prefix of s that is ASCII and needs no escape in JSON.
func unescapedPrefix[T string | []byte](s T) int {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c >= utf8.RuneSelf || c == '"' || c == '\\' {
			return i
		}
	}
	return len(s)
}

func appendString(b []byte, s string) []byte {
	if unescapedPrefix(s) < len(s) {
		text, _ := json.Marshal(s) // never fails
		return append(b, text...)
	}
	b = append(append(b, '"'), s...)
	return append(b, '"')
}

// texts encodes or decodes an array of strings.
func (c *codec) texts(name string, v *[]string) {
	c.list(name, len(*v), func(i int) {
		if c.isDecoding {
			*v = append(*v, "")
		}
		c.text("", &(*v)[i], required)
	})
}

// enum encodes or decodes an enumerated value as names[*v]. Each of names includes its closing quote.
func enum[T ~uint8](c *codec, name string, names []string, v *T) {
	c.literal(name)
	if !c.isDecoding {
		c.b = append(c.b, names[*v]...)
		return
	}
	for i := range names {
		if c.consume(names[i]) {
			*v = T(i)
			return
		}
	}
	c.fail()
}
