// Package input reads the inputs of a run as a sequence of records: from the command
// line, or from lists of lines or file names.
package input

import (
	"cmp"
	"context"
	"io"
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
	// Text, if set, is the name of the record: the row from which the fields were split, for example.
	Text string
	// Seq is the number shown to users, if the source has left out records. 0 means N.
	Seq int
	// Stdin, unless nil, is the program's input.
	Stdin Block
}

// Block is a part of a stream or a file. Each call of WriteTo writes the whole block.
type Block interface {
	io.WriterTo
	Size() int64
}

func (r Record) Name() string {
	if r.Text != "" {
		return r.Text
	}
	return strings.Join(r.Fields, " ")
}

// Number returns the number shown to users.
func (r Record) Number() int { return cmp.Or(r.Seq, r.N) }

// Source is a sequence of records.
type Source interface {
	// Records yields the records in order. The sequence ends after the first error.
	Records(ctx context.Context) iter.Seq2[Record, error]
	// IsRepeatable reports whether Records may be called more than once.
	IsRepeatable() bool
}

// Files is a Source of file names.
type Files []string

func (names Files) Records(context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for i := range names {
			if !yield(Record{N: i + 1, Fields: names[i : i+1 : i+1], IsFile: true}, nil) {
				return
			}
		}
	}
}

func (Files) IsRepeatable() bool { return true }
