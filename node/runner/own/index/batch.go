package index

import (
	"context"
	"crypto/sha512"
	"encoding/json"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/runner/journal"
	"workmanager/web/api"
)

// maxBatchRecords bounds the records of one transaction. A job whose records are all in one batch is
// written only once.
const maxBatchRecords = 24_000

// batch is the records and cursors of one transaction.
type batch struct {
	ids      []jobs.ID // in the order of their first records
	jobs     map[jobs.ID]*batchJob
	size     int                    // number of records
	cursors  map[string][]byte      // encoded cursors, by segment name
	launches map[string]jobs.Launch // how each run starts its program, by run tag
	outputs  *journal.Journal       // used only as a read cache for small outputs
}

// batchJob is the records of one job.
type batchJob struct {
	records []*journal.Record
	// stateIfNew is the job's state if the database lacks it. Most jobs are new, so precomputing it saves time in the
	// store's writer.
	stateIfNew store.IndexedJob
}

func newBatch() batch {
	return batch{jobs: map[jobs.ID]*batchJob{}, cursors: map[string][]byte{}, launches: map[string]jobs.Launch{}, outputs: new(journal.Journal)}
}

func (b *batch) add(r *journal.Record) {
	if !isIndexed(r) {
		return
	}
	if r.State == journal.Done && r.Sum == (jobs.Value{}) {
		r.Sum = b.hashOutput(r)
	}
	if r.State == journal.Claimed || r.State == journal.Started {
		b.launches[r.Source.Invocation.Tag] = launchOf(r)
	}
	j := b.jobs[r.ID]
	if j == nil {
		j = new(batchJob)
		b.jobs[r.ID] = j
		b.ids = append(b.ids, r.ID)
	}
	j.records = append(j.records, r)
	apply(&j.stateIfNew, r)
	b.size++
}

// isIndexed reports whether a record belongs in the index: it has a job ID, and was not adopted from another run.
func isIndexed(r *journal.Record) bool { return r.ID != (jobs.ID{}) && r.Origin != journal.Adopted }

// hashOutput returns the SHA-512 of a small output, and otherwise zero.
func (b *batch) hashOutput(r *journal.Record) jobs.Value {
	if r.Output.Size == 0 {
		return jobs.EmptyContent.Sum
	}
	if r.Output.Location != journal.InOutputs {
		return jobs.Value{}
	}
	data, err := b.outputs.ReadSmall(r.Source, r.Output)
	if err != nil { // the error is reported when a client requests the output
		return jobs.Value{}
	}
	return sha512.Sum512(data)
}

func launchOf(r *journal.Record) jobs.Launch {
	inv := r.Source.Invocation
	l := jobs.Launch{Dir: string(inv.Dir)}
	var words []string
	for _, word := range inv.Command {
		words = append(words, string(word))
	}
	if len(words) > 0 {
		l.Program = words[0]
		l.Template = strings.Join(words, "\x00")
	}
	switch {
	case !inv.HasStdin:
	case r.IsFile:
		l.Stdin = api.StdinFile
	default:
		l.Stdin = api.StdinLine
	}
	return l
}

func (b *batch) saveCursor(s *segment) {
	b.cursors[s.Name], _ = json.Marshal(&s.cursor) // numbers and strings never fail
}

// write commits a batch. If a job has new records although it was purged, write adds it to the set purged, so that the
// caller can erase those records too.
func (b *batch) write(ctx context.Context, to *store.TaskTable, purged jobsByRun) error {
	if len(b.ids) == 0 && len(b.cursors) == 0 {
		return nil
	}
	return to.UpdateIndex(ctx, store.IndexUpdate{
		IDs: b.ids, Cursors: b.cursors, Launches: b.launches,
		Apply: func(i int, j *store.IndexedJob) (isChanged bool) {
			batched := b.jobs[b.ids[i]]
			if j.Job.Kind == "" {
				*j = batched.stateIfNew
				return j.Job.Kind != "" && !j.Job.Purged
			}
			for _, r := range batched.records {
				if j.Job.Purged && r.State != journal.Purged {
					purged.add(r.Source.Invocation.Tag, r.ID)
				}
				isChanged = apply(j, r) || isChanged
			}
			return isChanged
		},
	})
}

// pipeline writes a full batch while the next one is read.
type pipeline struct {
	batch
	store *store.TaskTable

	writing sync.WaitGroup // the fields below belong to the writing goroutine until it ends
	purged  jobsByRun
	err     error // ends the import
}

func newPipeline(to *store.TaskTable) *pipeline {
	return &pipeline{batch: newBatch(), store: to, purged: jobsByRun{}}
}

// send starts to write the batch and begins a new one. It returns the error of an earlier batch.
func (p *pipeline) send(ctx context.Context) error {
	if err := p.wait(); err != nil {
		return err
	}
	full := p.batch
	p.batch = newBatch()
	p.writing.Go(func() { p.err = full.write(ctx, p.store, p.purged) })
	return nil
}

// wait returns when all batches that were sent are committed, or one has failed.
func (p *pipeline) wait() error {
	p.writing.Wait()
	return p.err
}

// flush commits everything that was added.
func (p *pipeline) flush(ctx context.Context) error {
	if err := p.send(ctx); err != nil {
		return err
	}
	return p.wait()
}
