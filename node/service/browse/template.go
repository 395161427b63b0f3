package browse

import (
	"context"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// varyingMarker stands for the part of a command that differs between jobs, if no placeholder explains it.
const varyingMarker = "…"

// template returns the command of a run, with placeholders. A local run records its template. For any other run the
// node has only the jobs, so the template is inferred from two of them.
func (b *Browser) template(ctx context.Context, owner, run string) ([]string, error) {
	launch, err := b.Store.Browser.Launch(ctx, owner, run)
	if err != nil {
		return nil, err
	}
	if launch.Template != "" {
		return strings.Split(launch.Template, "\x00"), nil
	}
	sample, err := b.Store.Browser.SampleActions(ctx, jobs.Filter{Owner: owner, Run: run}, 2)
	if err != nil || len(sample) == 0 {
		return nil, err
	}
	return inferTemplate(&sample[0], &sample[len(sample)-1]), nil
}

// inferTemplate returns what the commands of two jobs have in common.
func inferTemplate(a, b *store.NamedAction) []string {
	wordsA, wordsB := commandOf(&a.Action), commandOf(&b.Action)
	valuesA, valuesB := placeholderValues(a.Name), placeholderValues(b.Name)
	var words []string
	for i := range min(len(wordsA), len(wordsB)) {
		words = append(words, inferWord(wordsA[i], wordsB[i], valuesA, valuesB))
	}
	if len(wordsA) != len(wordsB) {
		words = append(words, varyingMarker)
	}
	return slices.CompactFunc(words, func(x, y string) bool { return x == varyingMarker && y == varyingMarker })
}

// commandOf returns the program and the arguments of an action.
func commandOf(a *jobs.Action) []string {
	words := []string{a.ProgramName()}
	for _, arg := range a.Args {
		words = append(words, string(arg))
	}
	return words
}

// placeholders are the forms of a job's name that inferWord recognizes, the longest first.
var placeholders = [...]string{"{}", "{.}", "{/}", "{/.}"}

// nameForms has the value of each of the placeholders.
type nameForms [len(placeholders)]string

func placeholderValues(name string) nameForms {
	base := name[strings.LastIndexByte(name, '/')+1:]
	ext := path.Ext(base)
	return nameForms{name, strings.TrimSuffix(name, ext), base, strings.TrimSuffix(base, ext)}
}

// inferWord returns the template for the same word in the commands of two jobs, comparing from left to right. It keeps
// equal text, and replaces the jobs' names with placeholders. At the first other difference, the rest of the word is
// replaced with varyingMarker.
func inferWord(a, b string, valuesA, valuesB nameForms) string {
	var word strings.Builder
next:
	for a != b {
		for i, placeholder := range placeholders {
			restA, isInA := strings.CutPrefix(a, valuesA[i])
			restB, isInB := strings.CutPrefix(b, valuesB[i])
			if isInA && isInB && valuesA[i] != valuesB[i] {
				word.WriteString(placeholder)
				a, b = restA, restB
				continue next
			}
		}
		_, n := utf8.DecodeRuneInString(a)
		if n == 0 || !strings.HasPrefix(b, a[:n]) {
			return word.String() + varyingMarker
		}
		word.WriteString(a[:n])
		a, b = a[n:], b[n:]
	}
	return word.String() + a
}
