package jobs

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// QuotedMask replaces each quoted value in a folded key, whichever quotation marks the value had.
	QuotedMask = "'…'"
	// minLongValue is the length from which a quotation is data. Text of this length after an unclosed quotation mark
	// counts as a truncated value.
	minLongValue = 64
)

// MaskQuoted replaces each quoted value in s with QuotedMask.
func MaskQuoted(s string) string {
	masked, _ := splitQuoted(s)
	return masked
}

// QuotedValues returns the values that MaskQuoted replaces, with their quotation marks.
func QuotedValues(s string) []string {
	_, values := splitQuoted(s)
	return values
}

// closingMarks lists the marks that can close each opening mark, the most likely first.
var closingMarks = map[rune]string{'\'': "'", '"': `"`, '`': "`'", '‘': "’", '“': "”", '„': "“”", '«': "»", '»': "«", '「': "」"}

func splitQuoted(s string) (masked string, values []string) {
	var b strings.Builder
	copied := 0
	for at, mark := range s {
		if at < copied || closingMarks[mark] == "" || !canOpenQuote(s[:at]) {
			continue
		}
		start := at + utf8.RuneLen(mark)
		if n := quotedLength(s[start:], closingMarks[mark]); n > 0 {
			b.WriteString(s[copied:at] + QuotedMask)
			copied = start + n
			values = append(values, s[at:copied])
		}
	}
	return b.String() + s[copied:], values
}

// canOpenQuote reports whether a mark after the given text can open a quote. After a word the mark is
// an apostrophe, unless the word is a string prefix, as in Python's b'x'.
func canOpenQuote(before string) bool {
	last, size := utf8.DecodeLastRuneInString(before)
	if strings.ContainsRune("bru", last) {
		last, _ = utf8.DecodeLastRuneInString(before[:len(before)-size])
	}
	return !isWordRune(last)
}

// quotedLength returns the length of the value at the start of s with its closing mark, or 0 if the
// quote is not closed.
func quotedLength(s, marks string) int {
	for _, hasEscapes := range []bool{true, false} { // the second pass takes backslashes literally, as in 'C:\'
		for _, mark := range marks {
			if n := closeQuote(s, mark, hasEscapes); n > 0 {
				return n
			}
		}
	}
	if len(s) >= minLongValue && s[0] != ' ' {
		return len(s)
	}
	return 0
}

// closeQuote returns the offset after the mark that closes a quote, or 0. The quote continues after an
// apostrophe, and where a shell or SQL joins quoted parts.
func closeQuote(s string, mark rune, hasEscapes bool) int {
	isEscaped := false
	for at, r := range s {
		if r == mark && !isEscaped {
			end := at + utf8.RuneLen(r)
			if next, _ := utf8.DecodeRuneInString(s[end:]); !isWordRune(next) && next != mark && next != '\\' && next != '$' {
				return end
			}
		}
		isEscaped = hasEscapes && r == '\\' && !isEscaped
	}
	return 0
}

// isWordRune reports whether r is a digit or a Latin, Greek or Cyrillic letter. Scripts such as Chinese are
// excluded, because their quotation marks adjoin the surrounding words without a space.
func isWordRune(r rune) bool {
	if r < utf8.RuneSelf {
		return unicode.IsLetter(r) || unicode.IsDigit(r)
	}
	return unicode.In(r, unicode.Latin, unicode.Greek, unicode.Cyrillic, unicode.Digit)
}
