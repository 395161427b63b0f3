package input

import (
	"context"
	"iter"
	"sync"
)

// readAheadUnits bounds the records that ReadAhead holds. A record counts as one unit, plus one
// for each KiB.
const readAheadUnits = 10_000

// ReadAhead returns a Source that reads s ahead of the consumer, to learn the length of a short
// stream early. ended is called with the length when s has ended without an error.
func ReadAhead(s Source, ended func(total int)) Source { return &readAhead{s, ended} }

type readAhead struct {
	Source
	ended func(total int)
}

func countUnits(r Record) int { return min(1+len(r.Name())>>10, readAheadUnits) }

func (a *readAhead) Records(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		records, used := make(chan Record, readAheadUnits), make(chan struct{}, readAheadUnits)
		var err error // set before records is closed
		var reader sync.WaitGroup
		defer reader.Wait()
		defer cancel()
		reader.Go(func() {
			defer close(records)
			err = a.fill(ctx, records, used)
		})
		for r := range records {
			for range countUnits(r) {
				<-used
			}
			if !yield(r, nil) {
				return
			}
		}
		if err != nil {
			yield(Record{}, err)
		}
	}
}

// fill sends the records of the Source to records. used is a semaphore with one token for each unit that is held.
func (a *readAhead) fill(ctx context.Context, records chan<- Record, used chan<- struct{}) error {
	total := 0
	for r, err := range a.Source.Records(ctx) {
		if err != nil {
			return err
		}
		for range countUnits(r) {
			select {
			case used <- struct{}{}:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		records <- r // never blocks, since the capacity was reserved in used
		total++
	}
	a.ended(total)
	return nil
}
