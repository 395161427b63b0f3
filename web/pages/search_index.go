package pages

import (
	"html"
	"strings"
	"unicode"

	"workmanager/jobs/lib/lazyregexp"
)

var (
	headingTag = lazyregexp.New(`<h\d id="([^"]*)">(.*)</h\d>`)
	anyTag     = lazyregexp.New(`<[^>]*>`)
	// token matches a word, or a name such as --max-workers, Retry-After or disk_full.
	token = lazyregexp.New(`(?:--)?[\pL\pN]+(?:[-_][\pL\pN]+)*`)
	// phrasalVerb matches a verb that is found like its noun, such as "back up".
	phrasalVerb = lazyregexp.New(`\b(back|set|roll|shut|time|fail) (up|back|down|out|over)\b`)
	// inflections are removed from a word in this order.
	inflections = []*lazyregexp.Regexp{lazyregexp.New(`(.[^su])s$`), lazyregexp.New(`(.[^e])ed$|(..)ing$`), lazyregexp.New(`(..)[eiy]+$`)}
)

// A section is a heading of the manual, with the text up to the next one.
type section struct {
	page, title        string
	anchor, heading    string
	words              []string
	inTitle, inHeading map[string]int
	inText             map[string]int // counts each term
}

// parseSections splits a page's HTML, so that the anchors are those that the page has.
func parseSections(page, title, body string) (sections []section) {
	plain := func(s string) string { return html.UnescapeString(anyTag.ReplaceAllString(s, "")) }
	title = strings.ReplaceAll(title, "`", "")
	texts := headingTag.Compiled().Split(body, -1)
	for i, m := range headingTag.Compiled().FindAllStringSubmatch(body, -1) {
		heading, text := plain(m[2]), plain(texts[i+1])
		isNamed := i == 0 || page == "alerts" // readers search for the name of a page or an alert
		if !isNamed && isStub(texts[i+1]) {
			continue
		}

		sections = append(sections, section{
			page: page, title: title, anchor: m[1], heading: heading, words: strings.Fields(text),
			inTitle: countTerms(title), inHeading: countTerms(heading), inText: countTerms(text),
		})
	}
	return sections
}

// isStub reports whether the HTML of a section only points elsewhere: it is one short sentence with a link.
func isStub(body string) bool {
	const maxWords = 20
	words := strings.Fields(anyTag.ReplaceAllString(body, ""))
	isOneSentence := !strings.Contains(strings.Join(words, " "), ". ") && !strings.Contains(body, "<pre")
	return isOneSentence && len(words) <= maxWords && strings.Contains(body, "<a ")
}

func tokensOf(text string) []string {
	return token.Compiled().FindAllString(phrasalVerb.ReplaceAllString(strings.ToLower(text), "$1$2"), -1)
}

// countTerms counts the terms by which a text is found: each name as a whole, and the stem of each word.
func countTerms(text string) map[string]int {
	counts := map[string]int{}
	for _, name := range tokensOf(text) {
		stems := stemsOf(name)
		if len(stems) > 1 {
			stems = append(stems, strings.TrimPrefix(name, "--"))
		}
		if strings.HasPrefix(name, "--") {
			stems = append(stems, name)
		}
		for _, term := range stems {
			counts[term]++
		}
	}
	return counts
}

// stemsOf returns the words of a name without their inflections, so that "retries" finds "retried".
func stemsOf(name string) []string {
	words := strings.FieldsFunc(name, func(r rune) bool { return r == '-' || r == '_' || unicode.IsSpace(r) })
	for i, word := range words {
		for _, suffix := range inflections {
			word = suffix.ReplaceAllString(word, "$1$2")
		}
		if n := len(word); n > 3 && word[n-1] == word[n-2] { // as in "stopped"
			word = word[:n-1]
		}
		words[i] = word
	}
	return words
}
