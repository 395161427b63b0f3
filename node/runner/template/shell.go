package template

import (
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// This file finds the script in a command such as "sh -c 'wc {}'", and the quoting in effect at each
// placeholder, so that a file name can be inserted as data.

// dialect is a family of shells with the same quoting rules.
type dialect int

const (
	posix dialect = iota
	fish
	csh
)

var shells = map[string]dialect{
	"sh": posix, "ash": posix, "bash": posix, "dash": posix, "ksh": posix, "ksh93": posix, "mksh": posix,
	"posh": posix, "rbash": posix, "yash": posix, "zsh": posix, "fish": fish, "csh": csh, "tcsh": csh,
}

// shellWrappers pass the argument of their -c flag to a shell.
var shellWrappers = []string{"flock", "runuser", "sg", "su"}

// findScript returns the index of the word that a shell executes, or -1. The shell may
// follow a program such as env, nice or timeout.
func findScript(words []string) (int, dialect) {
	for i, word := range words {
		if slices.Contains(shellWrappers, Base(word)) {
			if at := slices.IndexFunc(words[i:], isCommandFlag); at >= 0 && i+at+1 < len(words) {
				if script, d := findScript(words[i+1:]); script >= 0 {
					return i + 1 + script, d
				}
				return i + at + 1, posix
			}
		}

		if d, ok := shells[strings.TrimRight(Base(word), "-.0123456789")]; ok {
			if at := scriptArgument(words[i+1:]); at >= 0 {
				return i + 1 + at, d
			}
		}
	}

	return -1, posix
}

// isCommandFlag reports whether arg is -c, alone or among other short flags.
func isCommandFlag(arg string) bool {
	if strings.HasPrefix(arg, "--") {
		return arg == "--command"
	}
	return strings.HasPrefix(arg, "-") && strings.Contains(arg, "c")
}

// scriptArgument returns the index of the script among the arguments of a shell, or -1 if
// the shell has no -c flag.
func scriptArgument(args []string) int {
	hasScript := false
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "--rcfile" || arg == "--init-file":
			i++
		case strings.HasPrefix(arg, "--"):
			hasScript = hasScript || isCommandFlag(arg)
		case strings.HasPrefix(arg, "-") || strings.HasPrefix(arg, "+"):
			hasScript = hasScript || isCommandFlag(arg)
			i += strings.Count(arg, "o") + strings.Count(arg, "O") // as in "-euo pipefail"
		case hasScript:
			return i
		default:
			return -1
		}
	}
	return -1
}

// quoting is the way in which a shell reads a part of a script.
type quoting int

const (
	unquoted     quoting = iota
	singleQuoted         // '...'
	doubleQuoted         // "..."
	ansiQuoted           // $'...'
	comment
	expanded   // ${...}, or a here-document that expands variables
	verbatim   // a here-document with a quoted delimiter
	arithmetic // $((...))
)

// position describes the place of a placeholder in a script.
type position struct {
	quoting quoting
	// isIndirect is set where quoting differs between shells or the lexer may be wrong: in
	// backquotes, and after a "case" inside $(...), whose parentheses are unbalanced.
	isIndirect bool
	// isEscaped is set directly after a backslash or a dollar sign, which would change the
	// meaning of the value's first character.
	isEscaped bool
	// isReparsed is set in text that another shell will parse again, as for eval or ssh.
	isReparsed bool
	// isReparsedWord is set where that shell reads the placeholder as a whole unquoted word.
	isReparsedWord bool
	// isFirstWord is set where a value with "=" would be an assignment.
	isFirstWord bool
	// isCommand is set where the placeholder alone is the first word of a command, and isEvaluated where it alone is the
	// argument of eval.
	isCommand, isEvaluated bool
	// startsWord and endsWord are set outside quotes, where no text of the same word precedes or follows.
	startsWord, endsWord bool
}

// wordDelimiters has the characters that end an unquoted word.
const wordDelimiters = " \t\n;&|<>()"

// placeholderByte stands for a placeholder in the text that the lexer reads. No argument contains it.
const placeholderByte = 0

// hole is placeholderByte as a string.
const hole = string(rune(placeholderByte))

// locatePlaceholders sets the position of each placeholder in a script.
func locatePlaceholders(script Pattern, d dialect) {
	l := lexer{text: script.withPlaceholderBytes(), dialect: d, stack: []frame{{}}, placeholderPositions: map[int]position{}}
	l.run()
	l.markCommands()

	offset := 0
	for i, s := range script {
		if s.value == nil {
			offset += len(s.text)
			continue
		}
		p, ok := l.placeholderPositions[offset]
		if !ok { // the lexer skipped the placeholder: after a backslash, or in a here-document's delimiter
			p.isEscaped = true
		}
		script[i].position = p
		offset++
	}
}

// beforeNonCommand matches the text before a word that the scanner takes for a command, although it is the first element of
// an array or a pattern in a case statement.
var beforeNonCommand = lazyregexp.New(`(=\(|;;|\scase\s+\S+\s+in)\s*$`)

// markCommands sets isCommand and isEvaluated in the positions that the lexer has found.
func (l *lexer) markCommands() {
	for _, words := range scanScript(l.text, 0, l.dialect).commands {
		words = slices.DeleteFunc(words, func(w scriptWord) bool { return w.command == "" || w.redirection != "" })
		for i, w := range words {
			if string(w.text) != hole || beforeNonCommand.MatchString(" "+l.text[:w.start]) {
				continue
			}
			if p, ok := l.placeholderPositions[w.holes[0]]; ok {
				p.isCommand = i == 0 && p.quoting == unquoted
				p.isEvaluated = i == 1 && len(words) == 2 && w.command == "eval"
				l.placeholderPositions[w.holes[0]] = p
			}
		}
	}
}

// frame is one level of nesting in a script.
type frame struct {
	quoting quoting
	closer  string // the text that ends the frame; "" at the top level and in a here-document
	end     int    // the offset at which a here-document ends
	resume  int    // the offset after the delimiter line of a here-document

	command, word int // the offsets of the current command and word in an unquoted frame
}

// heredoc is a here-document whose body starts on the next line.
type heredoc struct {
	delimiter string
	quoting   quoting
}

// lexer follows the quoting in a shell script.
type lexer struct {
	text                 string
	dialect              dialect
	at                   int
	stack                []frame
	pending              []heredoc        // here-documents whose bodies have not begun yet
	hasCase              bool             // a nested "case" has been seen; see position.isIndirect
	placeholderPositions map[int]position // by offset; nil if they are not wanted
}

func (l *lexer) top() *frame { return &l.stack[len(l.stack)-1] }

// open enters a frame if the text continues with opener.
func (l *lexer) open(opener string, q quoting, closer string) bool {
	if !strings.HasPrefix(l.text[l.at:], opener) {
		return false
	}
	l.at += len(opener)
	l.stack = append(l.stack, frame{quoting: q, closer: closer, command: l.at, word: l.at})
	return true
}

func (l *lexer) run() {
	for l.at < len(l.text) {
		l.step()
	}
}

// step consumes one token or character, or leaves a frame that has ended.
func (l *lexer) step() {
	f, rest := l.top(), l.text[l.at:]
	switch {
	case f.resume > 0 && l.at >= f.end:
		l.at = max(l.at, f.resume)
		l.stack = l.stack[:len(l.stack)-1]
		l.startLine()
	case rest[0] == placeholderByte:
		if l.placeholderPositions != nil {
			l.placeholderPositions[l.at] = l.position()
		}
		l.at++
	case f.quoting == comment && rest[0] == '\n':
		l.stack = l.stack[:len(l.stack)-1]
	case f.closer != "" && strings.HasPrefix(rest, f.closer):
		l.at += len(f.closer)
		l.stack = l.stack[:len(l.stack)-1]
	case f.quoting == comment, f.quoting == verbatim, f.quoting == singleQuoted && l.dialect != fish:
		l.at++
	case rest[0] == '\\':
		l.at += 2
	case f.quoting == singleQuoted, f.quoting == ansiQuoted:
		l.at++
	case l.openExpansion():
	case f.quoting == unquoted:
		l.scanUnquoted()
	case f.quoting == arithmetic && l.open("(", arithmetic, ")"):
	case f.closer == "}" && l.open(`"`, expanded, `"`):
	case f.closer == "}" && l.stack[len(l.stack)-2].quoting == unquoted && l.open("'", singleQuoted, "'"):
	default:
		l.at++
	}
}

// openExpansion enters a construct that is active both unquoted and in double quotes.
func (l *lexer) openExpansion() bool {
	if l.dialect == fish {
		return l.open("$(", unquoted, ")")
	}
	return l.open("$((", arithmetic, "))") || l.open("$[", arithmetic, "]") || l.open("$(", unquoted, ")") ||
		l.open("${", expanded, "}") || l.open("`", unquoted, "`")
}

var heredocStart = lazyregexp.New(`^<<-?[ \t]*((?:'[^']*'|"[^"]*"|[^\s;&|<>()])+)`)

// scanUnquoted consumes one token or character outside quotes.
func (l *lexer) scanUnquoted() {
	f, rest, isPOSIX := l.top(), l.text[l.at:], l.dialect == posix
	startsWord := l.at == f.word
	if startsWord && len(l.stack) > 1 && strings.HasPrefix(rest, "case ") {
		l.hasCase = true
	}

	switch {
	case l.open("'", singleQuoted, "'"), l.open(`"`, doubleQuoted, `"`):
	case isPOSIX && l.open("$'", ansiQuoted, "'"):
	case isPOSIX && startsWord && l.open("((", arithmetic, "))"):
	case l.open("(", unquoted, ")"):
	case startsWord && l.open("#", comment, ""):
	case strings.HasPrefix(rest, "<<<"):
		l.at += len("<<<")
	case strings.HasPrefix(rest, "<<") && heredocStart.MatchString(rest):
		m := heredocStart.FindStringSubmatch(rest)
		h := heredoc{strings.NewReplacer(`'`, "", `"`, "", `\`, "").Replace(m[1]), expanded}
		if h.delimiter != m[1] {
			h.quoting = verbatim
		}
		l.pending = append(l.pending, h)
		l.at += len(m[0])
	case rest[0] == '\n':
		l.at++
		l.startLine()
	default:
		l.at++
		if strings.IndexByte(";&|)", rest[0]) >= 0 {
			f.command = l.at
		}
		if strings.IndexByte(";&|) \t<>", rest[0]) >= 0 {
			f.word = l.at
		}
	}
}

// startLine begins a new command, or the body of a pending here-document.
func (l *lexer) startLine() {
	l.top().command, l.top().word = l.at, l.at
	if len(l.pending) == 0 {
		return
	}
	h := l.pending[0]
	l.pending = l.pending[1:]
	body := frame{quoting: h.quoting, end: l.at, resume: len(l.text)}
	for line := range strings.Lines(l.text[l.at:]) {
		if strings.Trim(line, "\t\n") == h.delimiter {
			body.resume = body.end + len(line)
			break
		}
		body.end += len(line)
	}
	l.stack = append(l.stack, body)
}

// evaluatingPrefix matches the start of a command that passes its arguments to a shell as code.
const evaluatingPrefix = `^\s*((do|then|else|exec|time|command|sudo|!|\{)\s+)*(eval|ssh|trap|watch)\s`

// reparsingCommand matches the start of a command whose next word is parsed by another shell.
var reparsingCommand = lazyregexp.New(evaluatingPrefix + `|(sh|su|flock)\s(.*\s)?-\w*c\w*\s+$`)

func (l *lexer) position() position {
	p := position{quoting: l.top().quoting, isIndirect: l.hasCase}
	if l.at > 0 && l.text[l.at-1] == '$' {
		p.isEscaped = p.quoting != singleQuoted && p.quoting != verbatim && p.quoting != comment
	}

	if f := l.top(); f.quoting == unquoted {
		const continuation = "\\\n"
		after := strings.TrimPrefix(l.text[l.at+1:], continuation)
		p.startsWord = strings.TrimPrefix(l.text[f.word:l.at], continuation) == ""
		p.endsWord = after == "" || strings.ContainsAny(after[:1], wordDelimiters+f.closer)
	}

	for _, f := range l.stack {
		p.isIndirect = p.isIndirect || f.closer == "`"
		if f.quoting == unquoted {
			before := l.text[f.command:f.word]
			p.isReparsed = p.isReparsed || reparsingCommand.MatchString(before)
			p.isFirstWord = strings.TrimSpace(before) == "" && !strings.Contains(l.text[f.word:l.at], "=")
		}
	}

	p.isReparsedWord = p.isReparsed && p.quoting != comment && l.isReparsedWord()
	return p
}
