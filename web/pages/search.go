package pages

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"net/http"
	"slices"
	"strings"

	"workmanager/jobs"
)

const (
	maxQueryBytes = 200
	maxResults    = 15 // of the guides, and again of the reference
	excerptWords  = 32
	// A term in a section's heading or its page's title counts this much. In its text it counts less than 1.
	headingWeight, titleWeight = 3, 1
)

// referencePages are generated. In the results, the guides come first.
var referencePages = []string{"api", "cli", "metrics"}

// stopWords are ignored in a query. Several are rare in the manual, and would decide the order.
var stopWords = strings.Fields("a an and are can did do does doesn don how i if in is isn it my of on or s should t the to was what when where why with won")

// weighTerms returns the terms of a query that the manual has. The rarer a term, the higher its weight.
func weighTerms(sections []section, query string) map[string]float64 {
	weights := map[string]float64{}
	add := func(term string) (isKnown bool) {
		count := 0
		for i := range sections {
			count += min(sections[i].inHeading[term]+sections[i].inText[term], 1)
		}
		if count > 0 {
			weights[term] = math.Log(1 + float64(len(sections))/float64(count))
		}
		return count > 0
	}

	for _, name := range tokensOf(query) {
		if slices.Contains(stopWords, name) {
			continue
		}
		if strings.ContainsAny(name, "-_") && add(name) { // otherwise its words may find something
			continue
		}
		for _, stem := range stemsOf(name) {
			add(stem)
		}
	}
	return weights
}

type result struct {
	*section
	score       float64
	isHeading   bool // the heading has all terms
	isReference bool
}

// search returns the sections that have the only term, or at least two of them, the best first.
func search(sections []section, weights map[string]float64) []result {
	var results []result
	for i := range sections {
		s := &sections[i]
		r, found := result{section: s, isHeading: true, isReference: slices.Contains(referencePages, s.page)}, 0
		for term, weight := range weights {
			count := float64(s.inText[term])
			score := count / (count + 1 + float64(len(s.words))/200) // a long section needs more matches
			score += float64(headingWeight*min(s.inHeading[term], 1) + titleWeight*min(s.inTitle[term], 1))
			r.score += math.Round(1000 * weight * score) // whole numbers have the same sum in any order
			r.isHeading = r.isHeading && s.inHeading[term] > 0
			if score > 0 {
				found++
			}
		}

		if s.page == "troubleshooting" { // most readers come with a symptom
			r.score *= 2
		}
		if found > 0 && found >= min(len(weights), 2) {
			r.score *= float64(found * found)
			results = append(results, r)
		}
	}

	slices.SortStableFunc(results, func(a, b result) int {
		return cmp.Or(jobs.CompareBool(b.isHeading, a.isHeading), jobs.CompareBool(a.isReference, b.isReference), cmp.Compare(b.score, a.score))
	})
	shown := map[bool]int{}
	return slices.DeleteFunc(results, func(r result) bool {
		shown[r.isReference]++
		return shown[r.isReference] > maxResults
	})
}

// excerpt returns, as HTML, the words around the first match of the rarest term, or the opening if the heading matches.
func (r *result) excerpt(weights map[string]float64) string {
	weightOf := func(word string) (weight float64) {
		word = strings.ToLower(word)
		for term := range weights {
			if strings.Contains(word, term) && countTerms(word)[term] > 0 { // the first test is much cheaper
				weight = max(weight, weights[term])
			}
		}
		return weight
	}

	start, best := 0, 0.0
	for i, word := range r.words {
		if weight := weightOf(word); weight > best && !r.isHeading {
			start, best = max(i-excerptWords/4, 0), weight
		}
	}

	var words []string
	if start > 0 {
		words = append(words, "…")
	}
	end := min(start+excerptWords, len(r.words))
	for _, word := range r.words[start:end] {
		if weightOf(word) > 0 {
			words = append(words, "<mark>"+html.EscapeString(word)+"</mark>")
		} else {
			words = append(words, html.EscapeString(word))
		}
	}
	if end < len(r.words) {
		words = append(words, "…")
	}
	return strings.Join(words, " ")
}

// ServeSearch serves the sections of the manual that match the parameter q.
func (s *Site) ServeSearch(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query().Get("q")
	if len(query) > maxQueryBytes {
		return jobs.Invalid("query", "q", "value_error.any_str.max_length", "has %d bytes, and the limit is %d; search for fewer words", len(query), maxQueryBytes)
	}
	m, err := s.manual()
	if err != nil {
		return fmt.Errorf("render the manual: %w", err)
	}

	sections := m.sections()
	weights := weighTerms(sections, query)
	var list strings.Builder
	for _, r := range search(sections, weights) {
		fmt.Fprintf(&list, "<li><a href=\"%s#%s\">%s</a> <small>%s</small><p>%s</p></li>\n",
			r.page, r.anchor, html.EscapeString(r.heading), html.EscapeString(r.title), r.excerpt(weights))
	}

	body := `<h1>Search</h1><ol class="results">` + list.String() + "</ol>"
	if list.Len() == 0 {
		body = `<h1>Search</h1><p>No section matches. Try other words, or see <a href="troubleshooting">Troubleshooting</a>.</p>`
	}
	m.page("search", "Search", body, strings.ToValidUTF8(query, "\uFFFD")).ServeHTTP(w, r)
	return nil
}
