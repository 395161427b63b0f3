// Package input reads the inputs of a run as a sequence of records: from the command
// line, or from lists of lines or file names.
package input

import (
	"context"
	"iter"
	"strings"
)

// Record is the input of one job.
type Record struct {
	// N is the position of the record in its source, from 1.
	N int
	// Fields has the values of the record. A file name or a line is a single field.
	Fields []string
	// IsFile reports whether the record names an input file. Other records are text.
	IsFile bool
}

// Name returns the fields, separated by spaces.
func (r Record) Name() string { return strings.Join(r.Fields, " ") }

// Source is a sequence of records.
type Source interface {
	// Records yields the records in order. The sequence ends after the first error.
	Records(ctx context.Context) iter.Seq2[Record, error]
	// IsRepeatable reports whether Records may be called more than once.
	IsRepeatable() bool
}

// Files is a Source of file names.
type Files []string

// Records implements Source.
func (names Files) Records(context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for i := range names {
			if !yield(Record{N: i + 1, Fields: names[i : i+1 : i+1], IsFile: true}, nil) {
				return
			}
		}
	}
}

// IsRepeatable implements Source.
func (Files) IsRepeatable() bool { return true }
