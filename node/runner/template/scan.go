package template

import "strings"

// This file has the placeholder code that this package shares with package parallel.

// Scan splits a word into literal text and placeholders. match returns the placeholder at the start of
// rest and its length, or a length of 0; before is the part of the word that precedes rest.
func Scan[S any](word string, literal func(text string) S, match func(before, rest string) (S, int, error)) ([]S, error) {
	var segments []S
	start := 0 // start of the current literal text
	for i := 0; i < len(word); {
		placeholder, length, err := match(word[:i], word[i:])
		if err != nil {
			return nil, err
		}
		if length == 0 {
			i++
			continue
		}
		if start < i {
			segments = append(segments, literal(word[start:i]))
		}
		segments = append(segments, placeholder)
		i += length
		start = i
	}
	if start < len(word) {
		segments = append(segments, literal(word[start:]))
	}
	return segments, nil
}

// PathRules holds the path operations in which "run" and "parallel" differ, for example on "a/" and ".profile".
type PathRules struct {
	Dir, TrimExtension func(path string) string
}

// suffixes lists the standard suffixes of a placeholder, longest first.
var suffixes = []string{"/.", "//", "/", ".", ""}

// Modifier returns the function for the end of a placeholder, such as "/." in {2/.}, or nil if suffix
// is not a standard one.
func (r PathRules) Modifier(suffix string) func(path string) string {
	switch suffix {
	case "":
		return func(path string) string { return path }
	case ".":
		return r.TrimExtension
	case "/":
		return Base
	case "//":
		return r.Dir
	case "/.":
		return func(path string) string { return r.TrimExtension(Base(path)) }
	}
	return nil
}

// Base returns the text after the last slash.
func Base(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }
