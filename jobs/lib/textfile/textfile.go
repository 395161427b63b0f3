// Package textfile decodes the text files that users supply. It is apart from package jobs, so that
// a program that imports web/client needs no golang.org/x/text.
package textfile

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode removes a byte order mark. After a UTF-16 mark, which PowerShell's '>' writes, Decode
// also converts the text to UTF-8. Other bytes are unchanged.
func Decode(b []byte) []byte {
	if len(b) == 0 || b[0] < 0xEF { // no mark, so spare the copy
		return b
	}
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), b) // invalid UTF-16 becomes U+FFFD, so this never fails
	return text
}
