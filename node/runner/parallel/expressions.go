package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"workmanager/jobs/lib/lazyregexp"
)

// This file parses the placeholders that are Perl code: {= code =} and the tags of --rpl.

// expression is Perl code that changes $_, which holds a value.
type expression struct {
	text     string // as written in the template
	code     string
	captures []string // $$1, $$2 and so on
	*evaluator
}

// replacementTag is a value of --rpl: a tag that stands for an expression.
type replacementTag struct {
	tag, code string
	// pattern matches the tag at the start of a text. Group 1 is the position of the value, such as the 2 in
	// {2tag}. The other groups are the tag's own captures.
	pattern *regexp.Regexp
}

var (
	tagGroup         = lazyregexp.New(`\([^()]*\)`)
	captureReference = lazyregexp.New(`\$\$(\d+)`)
)

// addReplacementTag adds a value of --rpl. Longer tags take precedence, and then later ones.
func (o *Options) addReplacementTag(definition string) error {
	s := replacementTag{tag: definition}
	if i := strings.IndexFunc(definition, unicode.IsSpace); i >= 0 {
		s.tag, s.code = definition[:i], definition[i+1:]
	}
	if s.tag == "" {
		return errors.New("want a tag, a space and Perl code, as in '{up} $_ = uc'")
	}

	source := `(?s)^()`
	rest, isPositional := strings.CutPrefix(s.tag, "{")
	if isPositional {
		source = `(?s)^\{(?:(-?\d{1,9})\s*)??`
	}

	groups := tagGroup.Compiled().FindAllString(rest, -1)
	for i, literal := range tagGroup.Compiled().Split(rest, -1) {
		if len(groups) > 0 && strings.ContainsAny(literal, "()") {
			return errors.New("nested or escaped parentheses in a tag are not supported")
		}
		source += regexp.QuoteMeta(literal)
		if i < len(groups) {
			source += groups[i]
		}
	}

	var err error
	if s.pattern, err = regexp.Compile(source); err != nil {
		return err
	}

	if len(groups) > 0 {
		s.code = captureReference.ReplaceAllString(s.code, "$${_capture${1}}")
	}
	o.replacementTags = slices.Insert(o.replacementTags, 0, s)
	slices.SortStableFunc(o.replacementTags, func(a, b replacementTag) int { return cmp.Compare(len(b.tag), len(a.tag)) })
	return nil
}

// matchReplacementTag returns the placeholder for a tag at the start of s and its length, or a length of 0.
// A tag shorter than minLength does not count.
func (x *syntax) matchReplacementTag(s string, minLength int) (p placeholder, length int) {
	for _, short := range x.replacementTags {
		m := short.pattern.FindStringSubmatch(s)
		if m == nil || len(m[0]) < max(minLength, 1) {
			continue
		}
		p = x.newExpression(m[0], short.code)
		p.expression.captures = m[2:]
		if m[1] != "" {
			p.position, _ = strconv.Atoi(m[1]) // the pattern matched
		}
		return p, len(m[0])
	}
	return p, 0
}

// expressionParens returns the texts that begin and end an expression.
func (x *syntax) expressionParens() (left, right string) {
	parens := cmp.Or(x.parens, "{==}")
	return parens[:len(parens)/2], parens[len(parens)/2:]
}

// matchExpression returns the placeholder for {= code =} at the start of s and its length, or a length of 0.
// Of nested expressions only the innermost counts.
func (x *syntax) matchExpression(s string) (p placeholder, length int) {
	left, right := x.expressionParens()
	rest, isOpen := strings.CutPrefix(s, left)
	if !isOpen {
		return p, 0
	}
	code, _, isClosed := strings.Cut(rest, right)
	if !isClosed || strings.Contains(code, left) {
		return p, 0
	}

	text := left + code + right
	for i, name := range x.names {
		if rest, ok := strings.CutPrefix(code, name+" "); ok && name != "" {
			code = strconv.Itoa(i+1) + " " + rest
			break
		}
	}
	return x.newExpression(text, code), len(text)
}

// newExpression returns the placeholder for code, which may begin with a position.
func (x *syntax) newExpression(text, code string) (p placeholder) {
	if m := positionPrefix.FindStringSubmatch(code); m != nil {
		p.position, _ = strconv.Atoi(m[1]) // the pattern matched
		code = code[len(m[0]):]
	}
	p.expression = &expression{text: text, code: strings.TrimLeft(code, blanks), evaluator: x.evaluator}
	x.expressions = append(x.expressions, p.expression)
	if strings.Contains(code, "total_jobs") {
		x.needsTotal = true
	}
	return p
}

// joinExpressions joins the arguments over which an unquoted {= code =} is spread.
func (x *syntax) joinExpressions(args []string) (joined []string) {
	left, right := x.expressionParens()
	isOpen := func(text string) bool {
		for {
			_, rest, hasLeft := strings.Cut(text, left)
			_, after, hasRight := strings.Cut(rest, right)
			if !hasLeft || !hasRight {
				return hasLeft
			}
			text = after
		}
	}

	for i := 0; i < len(args); i++ {
		arg := args[i]
		for isOpen(arg) && strings.Contains(strings.Join(args[i+1:], " "), right) {
			i++
			arg += " " + args[i]
		}
		joined = append(joined, arg)
	}
	return joined
}

// describe returns a text that replaces the expression's result in the command that identifies a job, so that a job can be
// identified without running the code.
func (e *expression) describe(j *jobValues) string {
	text := "{= " + e.code + " =}"
	if len(e.captures) > 0 {
		text += fmt.Sprint(e.captures)
	}
	if strings.Contains(e.code, "seq") || strings.Contains(e.code, "total_jobs") {
		text += fmt.Sprintf("[job %d/%d]", j.seq, j.total)
	}
	return text
}
