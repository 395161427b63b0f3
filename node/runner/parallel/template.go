package parallel

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"workmanager/node/runner/template"
)

var errUnsupported = errors.New("this placeholder is not supported")

// templates has the options with placeholders, and the columns that they refer to.
type templates struct {
	names []string // column names
	width int      // the number of columns

	command                command
	tag, workDir, results  pattern
	transferFiles, returns []word
	filters                []pattern
	needsTotal             bool

	expressions []*expression // the Perl expressions in all templates above
	evaluator   *evaluator
}

// parse parses the options. It is called again when the names of the columns are known.
func (t *templates) parse(o *Options) error {
	x := &syntax{placeholderOptions: o.placeholderOptions, names: t.names, evaluator: t.evaluator}

	var errs [6]error
	t.command, errs[0] = x.parseCommand(o)
	t.workDir, errs[1] = x.parseText(o.workDir, false)
	t.results, errs[2] = x.parseText(o.results, false)
	t.tag = pattern{words: []word{allValues}}
	if o.tag != nil && *o.tag != valuesTag {
		t.tag, errs[3] = x.parseText(*o.tag, o.repeatsContext)
	}

	t.returns, errs[4] = x.parseWords(o.returns)
	t.transferFiles, errs[5] = x.parseWords(o.transferFiles)
	if o.transfer {
		t.transferFiles = append(t.transferFiles, allValues)
	}

	t.filters = nil
	for _, text := range o.filters {
		filter, err := x.parseText(text, false)
		if err != nil {
			return err
		}
		t.filters = append(t.filters, filter)
	}

	for _, short := range o.replacementTags {
		// If --rpl redefines a standard placeholder, a column placeholder such as {name} will use that code once the
		// header has been read. Register the expression now, although no template uses it yet.
		if o.header != "" && slices.Contains(standardPlaceholders, short.tag) {
			x.newExpression(short.tag, short.code)
		}
	}

	t.needsTotal = x.needsTotal
	t.expressions = x.expressions
	return cmp.Or(errs[:]...)
}

// segment is a part of a template: a placeholder of GNU parallel, or literal text if the placeholder field is nil.
type segment struct {
	text string
	*placeholder
}

// word is a part of a template without white space, or white space alone. With -q (quote) a word is an argument.
type word []segment

// pattern is a parsed command, tag or file name.
type pattern struct {
	words []word
	// repeatsContext repeats a word for each value, instead of listing the values inside the word.
	repeatsContext bool
}

// parseText parses text in which white space separates the words.
func (x *syntax) parseText(text string, repeatsContext bool) (pattern, error) {
	whole, err := x.parseWord(text)
	return splitAtBlanks(whole, repeatsContext), err
}

// splitAtBlanks splits the literal text of whole at white space.
func splitAtBlanks(whole word, repeatsContext bool) pattern {
	p := pattern{repeatsContext: repeatsContext, words: []word{nil}}
	for _, s := range whole {
		for s.placeholder == nil && strings.ContainsAny(s.text, blanks) {
			i := strings.IndexAny(s.text, blanks)
			last := &p.words[len(p.words)-1]
			*last = append(*last, segment{text: s.text[:i]})
			p.words, s.text = append(p.words, word{{text: s.text[i : i+1]}}, nil), s.text[i+1:]
		}
		p.words[len(p.words)-1] = append(p.words[len(p.words)-1], s)
	}
	return p
}

const blanks = " \t\n"

func (x *syntax) parseWord(text string) (word, error) {
	literal := func(text string) segment { return segment{text: text} }
	return template.Scan(text, literal, func(_, rest string) (segment, int, error) {
		p, length, err := x.match(rest)
		return segment{placeholder: &p}, length, err
	})
}

func (x *syntax) parseWords(texts []string) (words []word, _ error) {
	for _, text := range texts {
		w, err := x.parseWord(text)
		if err != nil {
			return nil, err
		}
		words = append(words, w)
	}
	return words, nil
}

func (w word) hasPlaceholder() bool {
	return slices.ContainsFunc(w, func(s segment) bool { return s.placeholder != nil })
}

func (p pattern) hasPlaceholder() bool { return slices.ContainsFunc(p.words, word.hasPlaceholder) }

// beginsWithPlaceholder reports whether the name of the program has a placeholder. A leading
// variable assignment does not count.
func (p pattern) beginsWithPlaceholder() bool {
	for _, s := range p.words[0] {
		if s.placeholder != nil || strings.Contains(s.text, "=") {
			return s.placeholder != nil
		}
	}
	return false
}

// isList reports whether the segment stands for all values of the job.
func (s segment) isList() bool { return s.placeholder != nil && s.number == nil && s.position == 0 }

// expand returns the text for a job. Each value passes through quote.
func (p pattern) expand(j *jobValues, quote func(string) string) string {
	var b strings.Builder
	for _, w := range p.words {
		b.WriteString(strings.Join(p.expandWord(w, j, quote), " "))
	}
	return b.String()
}

// expandWord returns the expansion of w: several words if w lists several values.
func (p pattern) expandWord(w word, j *jobValues, quote func(string) string) (words []string) {
	lists := [][]string{j.values}
	if p.repeatsContext && len(j.values) > 1 && slices.ContainsFunc(w, segment.isList) {
		lists = slices.Collect(slices.Chunk(j.values, 1))
	}

	for first, list := range lists { // first is the index of list[0] among the values
		current := ""
		for _, s := range w {
			switch {
			case s.placeholder == nil:
				current += s.text
			case s.number != nil:
				current += s.number(j)
			case s.expression != nil && len(j.values) == 0 && s.position <= 1: // runs even without values, as with -N0
				current += s.expand(j, 0, quote)
			case s.isList():
				for i := range list {
					if i > 0 {
						words, current = append(words, current), ""
					}
					current += s.expand(j, first+i, quote)
				}
			case s.position > 0 && s.position <= len(j.values):
				current += s.expand(j, s.position-1, quote)
			case s.position < 0 && -s.position <= len(j.values):
				current += s.expand(j, len(j.values)+s.position, quote)
			}
		}
		words = append(words, current)
	}

	return words
}

// expand returns the text for the job's value at index i.
func (p *placeholder) expand(j *jobValues, i int, quote func(string) string) string {
	if p.expression != nil {
		return p.expression.expand(j, i, quote)
	}
	return quote(p.modify(j.values[i]))
}

func verbatim(v string) string { return v }

// command is the parsed command of an invocation.
type command struct {
	pattern
	// quotesValues makes line quote each input value. It is false if the program's name has a placeholder, since the
	// values are then the command. quotesWords (-q) takes precedence, and quotes each whole word instead.
	quotesValues, quotesWords bool
}

// parseCommand parses the command. Without a placeholder, the values are appended, unless the input goes to
// stdin (--pipe, --pipepart).
func (x *syntax) parseCommand(o *Options) (c command, err error) {
	c.quotesWords = o.quote
	c.repeatsContext = o.repeatsContext

	args := []string{strings.Join(o.command, " ")}
	if o.quote || len(o.replacementTags) > 0 { // the pattern of an --rpl tag must not match across arguments
		args = x.joinExpressions(o.command)
	}
	if c.words, err = x.parseWords(args); err != nil {
		return c, err
	}

	if !o.quote {
		var whole word
		for i, w := range c.words {
			if i > 0 {
				whole = append(whole, segment{text: " "})
			}
			whole = append(whole, w...)
		}
		c.pattern = splitAtBlanks(whole, o.repeatsContext)
	}

	if !c.hasPlaceholder() && !o.pipe && !o.pipePart {
		if len(o.command) == 0 {
			c.words = nil
		} else if !o.quote {
			c.words = append(c.words, word{{text: " "}})
		}
		c.words = append(c.words, allValues)
	}

	c.quotesValues = !c.beginsWithPlaceholder()
	return c, nil
}

// allValues is the word {}, which expands to all values of a job.
var allValues = word{{placeholder: &placeholder{modify: verbatim}}}

// line returns the command of a job as a line for a shell.
func (c command) line(j *jobValues, quote func(string) string) string {
	switch {
	case c.quotesWords:
		var words []string
		for _, w := range c.words {
			for _, text := range c.expandWord(w, j, verbatim) {
				if text != "" || len(j.values) > 0 || !w.hasPlaceholder() {
					words = append(words, quote(text))
				}
			}
		}
		return strings.Join(words, " ")
	case c.quotesValues:
		return c.expand(j, quote)
	}
	return c.expand(j, verbatim)
}
