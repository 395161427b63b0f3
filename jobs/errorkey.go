package jobs

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs/joberr"
	"workmanager/jobs/lazyregexp"
)

const (
	// maxEarlierKey is the length in bytes to which earlier releases truncated every key.
	maxEarlierKey = 200
	// keyHeadBytes and keyTailBytes bound what the key of a long error keeps of its start and end. The first exceeds
	// maxEarlierKey, so that a filter does not mistake the key for an earlier one, which selects every error with
	// the same start.
	keyHeadBytes, keyTailBytes = 400, 120
	// QuotedMask replaces each quoted value in an ErrorKey, whichever quotation marks the value had.
	QuotedMask = "'…'"
	// MinClippedErrorKey is the length in bytes from which an error key may have been truncated.
	MinClippedErrorKey = maxEarlierKey - utf8.UTFMax + 1
	// minTruncatedValue is the length from which text after an unclosed quotation mark counts as a
	// truncated value.
	minTruncatedValue = 64
)

const (
	// numberPattern matches addresses and long numbers such as PIDs.
	numberPattern = `0x[0-9a-fA-F]+|[0-9]{4,}`
	// idPattern matches UUIDs and long hexadecimal IDs. It includes the hexadecimal digits before an ID, as in
	// "%20", which could otherwise form a number with the ID's start.
	idPattern = `[0-9a-fA-F]{8,}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-fA-F]{16,}`
)

var (
	numbers       = lazyregexp.New(numberPattern)
	idsAndNumbers = lazyregexp.New(idPattern + "|" + numberPattern)
)

// ErrorKey normalizes a job's error, so that jobs failing for the same reason have equal keys. It masks the
// job's name (the second argument), addresses, IDs, long numbers and quoted values.
func ErrorKey(err, name string) string {
	mask := func(s string) string { return MaskQuoted(maskVolatile(s, name, idsAndNumbers)) }
	if len(err) < joberr.MinLongBytes {
		return mask(err)
	}
	// Where a long error was cut depends on the lengths of its masked parts, so the key omits the text near the cut.
	// Earlier releases cut off the end instead of the middle.
	head, tail, hasGap := strings.Cut(err, joberr.Gap)
	key := clip(mask(head), keyHeadBytes)
	if !hasGap {
		return key
	}
	tail = mask(tail)
	return key + joberr.Gap + strings.ToValidUTF8(tail[max(0, len(tail)-keyTailBytes):], "")
}

// shortenError returns an error as it is stored.
func shortenError(err string) string {
	if len(err) <= MaxErrBytes {
		return err
	}
	return joberr.RemoveMiddle(err)
}

// LiteralErrorKey is like ErrorKey, but keeps IDs and quoted values, and has at most 200 bytes. Earlier releases
// grouped by this key, and Filter.ErrorKeys matches both keys.
func LiteralErrorKey(err, name string) string {
	return clip(maskVolatile(err, name, numbers), maxEarlierKey)
}

// maskVolatile replaces the job's name with {}, and each match of volatile with #.
func maskVolatile(err, name string, volatile *lazyregexp.Regexp) string {
	if len(name) > 3 {
		err = strings.ReplaceAll(err, name, "{}")
	}
	err = strings.ReplaceAll(strings.ToValidUTF8(err, "\uFFFD"), "\x00", "")
	return volatile.ReplaceAllString(err, "#")
}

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
	if len(s) >= minTruncatedValue && s[0] != ' ' {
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
	return unicode.In(r, unicode.Latin, unicode.Greek, unicode.Cyrillic, unicode.Digit)
}
