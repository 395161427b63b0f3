package pages

import (
	"cmp"
	"fmt"
	"html"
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
	headingWeight, titleWeight = 1, 0.5
)

// referencePages are generated. In the results, the guides come first.
var referencePages = []string{"api", "cli", "metrics"}

// pageWeights scale the scores of the pages that readers seek more or less often than others.
var pageWeights = map[string]float64{"troubleshooting": 1.3, "design": 0.6, "performance": 0.7, "index": 0.7, "glossary": 0.7}

type result struct {
	*section
	score       float64
	isPartial   bool // the section has only one of several concepts
	isHeading   bool // the heading has all concepts
	isReference bool
}

// rate returns how well a section matches a query. The score is 0 if the section has none of the concepts.
func (s *section) rate(concepts []concept) result {
	r, found := result{section: s, isHeading: true, isReference: slices.Contains(referencePages, s.page)}, 0
	for _, c := range concepts {
		best, isInHeading := 0.0, false
		for term, weight := range c {
			count := float64(s.inText[term])
			score := count / (count + 1 + float64(len(s.words))/200) // a long section needs more matches
			score += headingWeight*float64(min(s.inHeading[term], 1)) + titleWeight*float64(min(s.inTitle[term], 1))
			best = max(best, weight*score)
			isInHeading = isInHeading || s.inHeading[term] > 0
		}

		r.score += best
		r.isHeading = r.isHeading && isInHeading
		if best > 0 {
			found++
		}
	}

	r.score *= float64(found) * cmp.Or(pageWeights[s.page], 1)
	r.isPartial = found < min(len(concepts), 2)
	return r
}

// search returns the sections that have any of the concepts, the best first.
func search(sections []section, concepts []concept) []result {
	var results []result
	for i := range sections {
		if r := sections[i].rate(concepts); r.score > 0 {
			results = append(results, r)
		}
	}

	slices.SortStableFunc(results, func(a, b result) int {
		return cmp.Or(
			jobs.CompareBool(a.isPartial, b.isPartial),
			jobs.CompareBool(b.isHeading, a.isHeading),
			jobs.CompareBool(a.isReference, b.isReference),
			cmp.Compare(b.score, a.score),
		)
	})

	shown := map[bool]int{}
	return slices.DeleteFunc(results, func(r result) bool {
		shown[r.isReference]++
		return shown[r.isReference] > maxResults
	})
}

// excerpt returns, as HTML, the words around the first match of the rarest term, or the opening if the heading matches.
func (r *result) excerpt(concepts []concept) string {
	weights := concept{}
	for _, c := range concepts {
		for term, weight := range c {
			weights[term] = max(weights[term], weight)
		}
	}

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
	concepts := parseQuery(sections, query)
	var list strings.Builder
	for _, r := range search(sections, concepts) {
		fmt.Fprintf(&list, "<li><a href=\"%s#%s\">%s</a> <small>%s</small><p>%s</p></li>\n",
			r.page, r.anchor, html.EscapeString(r.heading), html.EscapeString(r.title), r.excerpt(concepts))
	}

	body := `<h1>Search</h1><ol class="results">` + list.String() + "</ol>"
	if list.Len() == 0 {
		body = `<h1>Search</h1><p>No section matches. Try other words, or see <a href="troubleshooting">Troubleshooting</a>.</p>`
	}
	m.page("search", "Search", body, strings.ToValidUTF8(query, "\uFFFD")).ServeHTTP(w, r)
	return nil
}
