package jobs

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

var utf8BOM = []byte("\xEF\xBB\xBF")

// Text decodes a text file: a byte order mark is removed, and UTF-16 (which PowerShell's '>' writes)
// is converted to UTF-8. Other bytes are unchanged.
func Text(b []byte) []byte {
	if rest, ok := bytes.CutPrefix(b, utf8BOM); ok {
		return rest
	}
	order := UTF16(b)
	if order == nil {
		return b
	}
	units := make([]uint16, len(b)/2) // half a character at the end is dropped
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	if len(units) > 0 && units[0] == 0xFEFF {
		units = units[1:]
	}
	out := make([]byte, 0, len(units))
	for _, r := range utf16.Decode(units) {
		out = utf8.AppendRune(out, r)
	}
	return out
}

// UTF16 returns the byte order of UTF-16 text, or nil for other text. Without a byte order
// mark, UTF-16 is recognized by a zero byte in the first character.
func UTF16(b []byte) binary.ByteOrder {
	switch {
	case len(b) < 2:
	case b[0] == 0xFF && b[1] == 0xFE, b[0] != 0 && b[1] == 0:
		return binary.LittleEndian
	case b[0] == 0xFE && b[1] == 0xFF, b[0] == 0 && b[1] != 0:
		return binary.BigEndian
	}
	return nil
}

// Clip shortens a caller's value for an error message.
func Clip(s string) string {
	const maxLen = 64
	if len(s) <= maxLen {
		return s
	}
	return clip(s, maxLen) + "…"
}

// Plural formats a count with its noun: "1 job", "12,480 jobs".
func Plural[N ~int | ~int64 | ~uint32](n N, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return Commas(int64(n)) + " " + what + "s"
}

// Commas formats n with thousands separators.
func Commas(n int64) string {
	if n < 0 {
		return "-" + Commas(-n)
	}
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
