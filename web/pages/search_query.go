package pages

import (
	"math"
	"slices"
	"strings"
)

// synonymWeight is how much a synonym counts, compared with the reader's own word.
const synonymWeight = 0.8

// stopWords are ignored in a query. Several are rare in the manual, and would decide the order.
var stopWords = strings.Fields(`a about am an and any are aren as at be been best but by can could did do does doesn don each everything
	for from get getting give happen happens has have how i if in into is isn it its make many me much my of on one onto or our put s should so still
	t tell than that the their them there they this to too use using want was way we were what when where which while who why will with won would you your`)

// synonyms has, for the words of other queues and of everyday speech, those that the manual uses.
const synonyms = `
	task: job
	payload argument: input
	result return: output
	server broker: node
	cluster ha availability: pair peer
	brain netsplit: partition
	visibility heartbeat: lease renew
	rerun requeue redrive: retry
	purge clear flush remove: empty cancel delete
	abort kill: cancel
	crash die dead: fail lost
	pending stuck queued: wait
	duplicate dedupe deduplicate deduplication: twice unique
	periodic recurring beat: cron schedule
	later eta countdown: delay
	fifo sequential: order
	bulk: batch many
	enqueue add send: submit
	limitation unsupported: missing
	laptop: locally
	tenant customer fairness: label fair
	spend budget cap price expensive: cost bill
	scale scaling autoscale: autoscaling fleet
	auth authentication authorization unauthorized login password: token credentials
	tls ssl https: certificate
	graceful shutdown sigterm: stop interrupting
	ttl expire cleanup: retention
	maximum max: limit
	throughput benchmark speed fast: performance
	quickstart tutorial: started
	docker: container
	traceback exception: error
	update: upgrade
`

// synonymsOf returns the stems of the manual's words for a stem.
func synonymsOf(stem string) (stems []string) {
	for line := range strings.Lines(synonyms) {
		theirs, ours, _ := strings.Cut(line, ":")
		if slices.Contains(stemsOf(theirs), stem) {
			stems = append(stems, stemsOf(ours)...)
		}
	}
	return stems
}

// A concept is a word of a query. It has the terms that stand for the word, and their weights.
type concept map[string]float64

// parseQuery returns the concepts of a query that the manual has. The rarer a term, the higher its weight.
func parseQuery(sections []section, query string) (concepts []concept) {
	seen := map[string]bool{}
	for _, name := range tokensOf(query) {
		if slices.Contains(stopWords, name) {
			continue
		}

		terms := stemsOf(name)
		if strings.ContainsAny(name, "-_") && rarity(sections, name) > 0 { // otherwise its words may find something
			terms = []string{name}
		}
		for _, term := range terms {
			if c := newConcept(sections, term); len(c) > 0 && !seen[term] {
				concepts = append(concepts, c)
			}
			seen[term] = true
		}
	}
	return concepts
}

func newConcept(sections []section, term string) concept {
	c := concept{}
	for _, synonym := range synonymsOf(term) {
		if weight := rarity(sections, synonym); weight > 0 {
			c[synonym] = synonymWeight * weight
		}
	}
	if weight := rarity(sections, term); weight > 0 {
		c[term] = weight
	}
	return c
}

// rarity returns the inverse document frequency of a term, or 0 if the manual lacks it.
func rarity(sections []section, term string) float64 {
	count := 0
	for i := range sections {
		count += min(sections[i].inHeading[term]+sections[i].inText[term], 1)
	}
	if count == 0 {
		return 0
	}
	return math.Log(1 + float64(len(sections))/float64(count))
}
