package parallel

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/template"
)

// placeholder is a part of a command template that depends on the job, in the syntax of GNU parallel: {} is
// the job's input values, {#} the sequence number, and {%} the slot among the jobs that run at once.
type placeholder struct {
	// number returns the text of a placeholder that does not depend on the input values, such as {#} or {host}.
	// It is nil for other placeholders.
	number func(j *jobValues) string
	// position selects a value, from 1; a negative position counts from the end. 0 means all values.
	position int
	// Either modify or expression turns a value into the text.
	modify     func(string) string
	expression *expression
}

// jobValues has the placeholder values of a job.
type jobValues struct {
	values           []string
	seq, slot        int
	total, slotCount int
	// login is the job's machine. If it is nil, {host} and {sshlogin} become variables for the shell.
	login *login
	// expandsToCode makes an expression expand to its code instead of its result.
	expandsToCode bool
	// isSkipped is set by an expansion that calls skip(), and by a false --filter.
	isSkipped bool
}

// describeLogin returns the text of {sshlogin}, or of {host} if isHostOnly is set.
func (j *jobValues) describeLogin(isHostOnly bool) string {
	switch {
	case j.login == nil && isHostOnly:
		return "${PARALLEL_SSHHOST}"
	case j.login == nil:
		return "${PARALLEL_SSHLOGIN}"
	case isHostOnly:
		return j.login.host
	}
	return j.login.Name
}

// syntax recognizes placeholders.
type syntax struct {
	placeholderOptions
	names     []string // column names
	evaluator *evaluator

	needsTotal  bool          // set once a placeholder needs the number of jobs
	expressions []*expression // all expressions parsed so far
}

var standardPlaceholders = []string{"{}", "{.}", "{/}", "{//}", "{/.}", "{#}", "{%}"}

// match returns the placeholder at the start of s and its length, or a length of 0.
func (x *syntax) match(s string) (p placeholder, length int, err error) {
	p, length = x.matchExpression(s)
	if length > 0 {
		return p, length, nil
	}
	for _, standard := range standardPlaceholders {
		if marker := cmp.Or(x.markers[standard], standard); len(marker) > length && strings.HasPrefix(s, marker) {
			p, _, _ = x.parse(standard[1 : len(standard)-1])
			length = len(marker)
		}
	}
	if short, n := x.matchReplacementTag(s, length); n > 0 {
		return short, n, nil
	}
	if length > 0 || s[0] != '{' {
		return p, length, nil
	}
	end := strings.IndexByte(s, '}')
	// A standard placeholder gets here only if an option such as -I has renamed it. It is then plain text.
	if end < 0 || slices.Contains(standardPlaceholders, s[:end+1]) {
		return p, 0, nil
	}
	p, ok, err := x.parse(s[1:end])
	if !ok {
		return p, 0, err
	}
	return p, end + 1, nil
}

var positionPrefix = lazyregexp.New(`^(-?\d{1,9})\s*`)

// parse parses the text between the braces of a placeholder.
func (x *syntax) parse(text string) (p placeholder, ok bool, err error) {
	p.number = x.parseNumber(text)
	if p.number != nil {
		return p, true, nil
	}
	for i, name := range x.names {
		suffix, isName := strings.CutPrefix(text, name)
		if modify := pathRules.Modifier(suffix); isName && name != "" && modify != nil {
			if p, n := x.matchReplacementTag("{"+strconv.Itoa(i+1)+suffix+"}", 0); n > 0 { // --rpl has redefined the suffix
				return p, true, nil
			}
			return placeholder{position: i + 1, modify: modify}, true, nil
		}
	}
	suffix := text
	if m := positionPrefix.FindStringSubmatch(text); m != nil {
		p.position, _ = strconv.Atoi(m[1]) // the pattern matched
		suffix = text[len(m[0]):]
	}
	p.modify = pathRules.Modifier(suffix)
	if p.modify == nil && x.plus {
		if p.modify, err = plusModifier(suffix); err != nil {
			return p, false, fmt.Errorf("{%s}: %w", text, err)
		}
	}
	return p, p.modify != nil, nil
}

// parseNumber returns the function for placeholder.number, or nil if text is not such a placeholder.
func (x *syntax) parseNumber(text string) func(*jobValues) string {
	padded := func(n, largest int) string { return fmt.Sprintf("%0*d", len(strconv.Itoa(largest)), n) }
	switch {
	case text == "#":
		return func(j *jobValues) string { return strconv.Itoa(j.seq) }
	case text == "%", x.plus && text == "slot":
		return func(j *jobValues) string { return strconv.Itoa(j.slot) }
	case x.plus && text == "host", x.plus && text == "sshlogin":
		return func(j *jobValues) string { return j.describeLogin(text == "host") }
	case x.plus && text == "0%":
		return func(j *jobValues) string { return padded(j.slot, j.slotCount) }
	case x.plus && text == "0#":
		x.needsTotal = true
		return func(j *jobValues) string { return padded(j.seq, j.total) }
	case x.plus && text == "##":
		x.needsTotal = true
		return func(j *jobValues) string { return strconv.Itoa(j.total) }
	}
	return nil
}

var pathRules = template.PathRules{Dir: dirname, TrimExtension: func(v string) string { return trimExtensions(v, 1) }}

// dirname is dirname(1).
func dirname(v string) string {
	trimmed := strings.TrimRight(v, "/")
	dir := strings.TrimRight(trimmed[:len(trimmed)-len(template.Base(trimmed))], "/")
	switch {
	case dir != "":
		return dir
	case strings.HasPrefix(v, "/"):
		return "/"
	}
	return "."
}

// trimExtensions removes n extensions. A value with fewer stays as it is.
func trimExtensions(v string, n int) string {
	rest := v
	for range n {
		i := strings.LastIndexAny(rest, "./")
		if i < 0 || rest[i] == '/' {
			return v
		}
		rest = rest[:i]
	}
	return rest
}

// plusModifier returns the function for a suffix of --plus, or nil if there is none.
func plusModifier(suffix string) (func(string) string, error) {
	dots := len(strings.TrimLeft(suffix, "+/"))
	switch suffix {
	case "..", "...":
		return func(v string) string { return trimExtensions(v, dots) }, nil
	case "/..", "/...":
		return func(v string) string { return trimExtensions(template.Base(v), dots) }, nil
	case "+.", "+..", "+...":
		return func(v string) string { return strings.TrimPrefix(v[len(trimExtensions(v, dots)):], ".") }, nil
	case "+/":
		return func(v string) string { return v[:max(strings.LastIndexByte(v, '/'), 0)] }, nil
	case "choose_k", "uniq", "agrp", "hgrp":
		return nil, errUnsupported
	}
	if fallback, ok := strings.CutPrefix(suffix, ":-"); ok {
		return func(v string) string { return cmp.Or(v, fallback) }, nil
	}
	if m := regexp.MustCompile(`^:(\d{1,9})(?::(\d{1,9}))?$`).FindStringSubmatch(suffix); m != nil {
		start, _ := strconv.Atoi(m[1])                      // the pattern matched
		length, _ := strconv.Atoi(cmp.Or(m[2], "99999999")) // the pattern matched
		return func(v string) string { return v[min(start, len(v)):min(start+length, len(v))] }, nil
	}
	return regexpModifier(suffix)
}

// regexpModifier returns the function for a suffix that resembles a parameter expansion of bash,
// with a regular expression in place of the pattern.
func regexpModifier(suffix string) (func(string) string, error) {
	m := regexp.MustCompile(`(?s)^(?:(##?|%%?|\^\^?|,,?)(.+)|(//|/#|/%|/)(.+?)/(.*))$`).FindStringSubmatch(suffix)
	if m == nil {
		return nil, nil
	}
	operator, pattern, replacement := m[1]+m[3], m[2]+m[4], m[5]
	// Group 1 is the text to replace. The single forms of # and % remove as little as possible.
	format := map[string]string{
		"#": `^((?U:%s))`, "##": `^(%s)`, "%": `^.*(%s)$`, "%%": `(%s)$`, "/#": `^(%s)`, "/%": `(%s)$`, "^": `^(%s)`, ",": `^(%s)`,
	}[operator]
	re, err := regexp.Compile(fmt.Sprintf("(?s)"+cmp.Or(format, `(%s)`), pattern))
	if err != nil {
		return nil, err
	}
	replace := func(string) string { return replacement }
	if operator[0] == '^' {
		replace = strings.ToUpper
	} else if operator[0] == ',' {
		replace = strings.ToLower
	}
	if operator == "//" || operator == "^^" || operator == ",," {
		return func(v string) string { return re.ReplaceAllStringFunc(v, replace) }, nil
	}
	return func(v string) string {
		if at := re.FindStringSubmatchIndex(v); at != nil {
			return v[:at[2]] + replace(v[at[2]:at[3]]) + v[at[3]:]
		}
		return v
	}, nil
}
