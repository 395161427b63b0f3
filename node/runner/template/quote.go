package template

import (
	"fmt"
	"strings"

	"workmanager/node/internal/shellwords"
)

// shellSyntax has the characters with which text can end a string or start a command.
const shellSyntax = "$`\\\"';&|<>()\n"

// hasShellSyntax reports whether a shell would read a part of text as code.
func hasShellSyntax(text string) bool { return strings.ContainsAny(text, shellSyntax) }

// IsAlphanumeric reports whether c is an ASCII letter or digit.
func IsAlphanumeric(c rune) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return false
}

// Quote returns s as one word for a POSIX shell.
func Quote(s string) string {
	if s != "" && shellwords.IsPlain(s) {
		return s
	}
	return "'" + escapeSingle[posix].Replace(s) + "'"
}

// QuoteFor returns s in single quotes, and true, if the shell's quoting rules differ from POSIX.
func QuoteFor(shell, s string) (string, bool) {
	d := shells[Base(shell)]
	if d == posix {
		return "", false
	}
	return "'" + escapeSingle[d].Replace(s) + "'", true
}

// IsShell reports whether a program is a shell.
func IsShell(program string) bool {
	_, ok := shells[Base(program)]
	return ok
}

// Join returns words as a command line for a POSIX shell.
func Join(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Quote(word)
	}
	return strings.Join(quoted, " ")
}

var (
	// escapeSingle and escapeDouble escape text for use inside single and double quotes.
	escapeSingle = map[dialect]*strings.Replacer{
		posix: strings.NewReplacer(`'`, `'\''`),
		fish:  strings.NewReplacer(`'`, `\'`, `\`, `\\`),
		csh:   strings.NewReplacer(`'`, `'\''`, `!`, `\!`, "\n", "\\\n"),
	}
	escapeDouble = map[dialect]*strings.Replacer{
		posix: strings.NewReplacer(`"`, `\"`, `\`, `\\`, `$`, `\$`, "`", "\\`"),
		fish:  strings.NewReplacer(`"`, `\"`, `\`, `\\`, `$`, `\$`),
	}
)

// quoter builds a script. Where escaping is unreliable, a value is assigned to a variable
// before the script: a shell does not execute the value of a variable.
type quoter struct {
	assignments, script strings.Builder
	variables           int // the number of variables assigned so far
}

// insert appends a placeholder's value, quoted for position p, and reports whether the value is safe there.
// See position and quoting for the cases that it distinguishes. The quotes serve only the first shell: a second one, as
// behind ssh or eval, still splits the value at blanks and expands its wildcards, and no warning reports that.
func (q *quoter) insert(value string, p position, d dialect) bool {
	if shellwords.IsPlain(value) && !(p.isFirstWord && p.quoting == unquoted && strings.Contains(value, "=")) {
		q.script.WriteString(value)
		return true
	}
	switch {
	case p.isEscaped, p.quoting == arithmetic, p.isReparsed && hasShellSyntax(value):
		return false
	case p.quoting == comment:
		q.script.WriteString("_")
	case p.quoting == verbatim:
		q.script.WriteString(value)
		return !p.isIndirect && !strings.Contains(value, "\n") // a line could end the here-document
	case p.isIndirect || p.quoting == expanded || p.quoting == ansiQuoted:
		q.variables++
		name := fmt.Sprintf("_workmanager_%d", q.variables)
		fmt.Fprintf(&q.assignments, "%s=%s; ", name, Quote(value))
		fmt.Fprintf(&q.script, referenceFormats[p.quoting], name)
		return d == posix
	case p.quoting == singleQuoted:
		q.script.WriteString(escapeSingle[d].Replace(value))
	case p.quoting == doubleQuoted && d == csh: // csh has no escapes in double quotes
		q.script.WriteString(`"'` + escapeSingle[d].Replace(value) + `'"`)
	case p.quoting == doubleQuoted:
		q.script.WriteString(escapeDouble[d].Replace(value))
	default:
		q.script.WriteString("'" + escapeSingle[d].Replace(value) + "'")
	}
	return true
}

// referenceFormats holds the format string for a variable reference in each kind of quoting.
var referenceFormats = map[quoting]string{
	unquoted:     `"${%s}"`,
	singleQuoted: `'"${%s}"'`,
	doubleQuoted: `${%s}`,
	ansiQuoted:   `'"${%s}"$'`,
	expanded:     `${%s}`,
}
