package server

import "bytes"

// scanFlatObject calls visit for each member of a JSON object whose values are all strings or whole numbers. It reports
// whether line is such an object, and visit has accepted every member. It finds the end of a long string at the speed
// of bytes.IndexByte, so it neither decodes nor checks escapes: visit must refuse a backslash and a control character.
func scanFlatObject(line []byte, visit func(name, value []byte, isString bool) bool) bool {
	rest, ok := cutByte(line, '{')
	for ok {
		var name, value []byte
		if name, rest, ok = cutString(rest); !ok {
			return false
		}
		if rest, ok = cutByte(rest, ':'); !ok {
			return false
		}

		var isString bool
		if value, rest, isString = cutString(rest); !isString {
			value, rest = cutDigits(rest)
		}
		if !visit(name, value, isString) {
			return false
		}

		if end, isLast := cutByte(rest, '}'); isLast {
			return skipSpace(end, 0) == len(end)
		}
		rest, ok = cutByte(rest, ',')
	}
	return false
}

// cutByte skips white space, and then c if that follows.
func cutByte(b []byte, c byte) (rest []byte, ok bool) {
	i := skipSpace(b, 0)
	if i == len(b) || b[i] != c {
		return b[i:], false
	}
	return b[i+1:], true
}

// cutString skips white space, and returns the text between the two quotes that follow, if they do.
func cutString(b []byte) (text, rest []byte, ok bool) {
	if rest, ok = cutByte(b, '"'); !ok {
		return nil, rest, false
	}
	n := bytes.IndexByte(rest, '"')
	if n < 0 {
		return nil, nil, false
	}
	return rest[:n], rest[n+1:], true
}

// cutDigits splits b after its leading digits.
func cutDigits(b []byte) (digits, rest []byte) {
	n := 0
	for n < len(b) && b[n] >= '0' && b[n] <= '9' {
		n++
	}
	return b[:n], b[n:]
}

// skipSpace returns the index of the first byte at or after i that is not JSON white space.
func skipSpace(b []byte, i int) int {
	for i < len(b) && (b[i] == ' ' || b[i] == '\t' || b[i] == '\r' || b[i] == '\n') {
		i++
	}
	return i
}
