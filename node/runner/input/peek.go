package input

import (
	"context"
	"iter"
	"time"
)

// peekUnits bounds the records that Peek holds; see readAheadUnits.
const peekUnits = 10 * readAheadUnits

// Peek reads the start of a stream: the records that follow its first within the given time. It returns a Source
// of those records, and one that replaces s and yields all of them. Reading from s ends with ctx.
func Peek(ctx context.Context, s Source, wait time.Duration) (head, all Source) {
	rest := make(chan entry)
	go func() {
		defer close(rest)
		for r, err := range s.Records(ctx) {
			select {
			case rest <- entry{r, err}:
			case <-ctx.Done():
				return
			}
		}
	}()

	entries := readHead(rest, wait)
	return &replay{head: entries}, &replay{head: entries, rest: rest}
}

// entry is one step of Source.Records.
type entry struct {
	record Record
	err    error
}

func readHead(stream <-chan entry, wait time.Duration) (head []entry) {
	var timeout <-chan time.Time // nil until the first record
	for units := 0; units < peekUnits; {
		select {
		case e, ok := <-stream:
			if !ok {
				return head
			}
			if timeout == nil {
				timeout = time.After(wait)
			}
			head = append(head, e)
			units += countUnits(e.record)
		case <-timeout:
			return head
		}
	}
	return head
}

// replay is a stream of which a part has been read.
type replay struct {
	head []entry
	rest <-chan entry // nil if the stream ends after head
}

func (*replay) IsRepeatable() bool { return false }

func (p *replay) Records(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for _, e := range p.head {
			if !yield(e.record, e.err) {
				return
			}
		}

		for p.rest != nil {
			select {
			case e, ok := <-p.rest:
				if !ok || !yield(e.record, e.err) {
					return
				}
			case <-ctx.Done():
				yield(Record{}, context.Cause(ctx))
				return
			}
		}
	}
}
