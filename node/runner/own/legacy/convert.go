package legacy

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
	"workmanager/web/client"
)

// converter writes segments in a staging directory, and publishes each when it is complete.
type converter struct {
	state, staging string
	db             *database
}

// pendingSegment is a segment that is yet to be written.
type pendingSegment struct {
	invocation journal.Invocation
	events     []journal.EventType
	records    []pendingRecord
}

// pendingRecord is a record whose output is still in the database.
type pendingRecord struct {
	journal.Record
	stored *storedJob // nil if the database lacks the job
}

// convert imports the given runs, and the completed jobs of each --key that they use. Unless key is "", it also imports
// the completed jobs of that --key. It returns the tag hashes that it imported.
func (c *converter) convert(ctx context.Context, runs []*oldRun, key string) (map[string]bool, error) {
	wanted, keys := map[string]bool{}, map[string]bool{}
	if key != "" {
		wanted[keyHash(key)], keys[key] = true, true
	}
	for _, r := range runs {
		if r.usesRemoteNode() {
			continue
		}
		wanted[r.tagHash()] = true
		if r.isKeyed() {
			keys[r.first.Key] = true
		}
	}

	if err := c.db.scan(ctx, wanted); err != nil {
		return nil, err
	}

	for _, r := range runs {
		if err := c.convertRun(ctx, r); err != nil {
			return nil, err
		}
	}
	for key := range keys {
		if err := c.convertKey(ctx, key); err != nil {
			return nil, err
		}
	}
	return wanted, nil
}

func (c *converter) convertRun(ctx context.Context, r *oldRun) error {
	scope := r.id
	var stored []*storedJob
	if !r.usesRemoteNode() {
		stored = c.db.jobs[r.tagHash()]
		if r.isKeyed() {
			scope = journal.KeyScope(r.tagHash())
		}
	}

	for i, d := range r.pendingSegments(stored) {
		// The last argument depends only on the old files, so an import that is repeated after a crash does not publish
		// the segment twice.
		if err := c.write(ctx, scope, d, fmt.Sprint(r.name, r.stamp.Size, r.stamp.Mtime, i)); err != nil {
			return err
		}
	}
	return nil
}

// convertKey imports the completed jobs of a key that its scope lacks.
func (c *converter) convertKey(ctx context.Context, key string) error {
	scope := journal.KeyScope(keyHash(key))
	known, err := journal.Open(c.state, scope, "")
	if err != nil {
		return err
	}

	d := &pendingSegment{events: []journal.EventType{journal.EventFinished}}
	for _, j := range c.db.jobs[keyHash(key)] {
		if j.rank == jobs.Completed && known.Result(j.id) == nil {
			d.invocation = journal.Invocation{Time: time.Now(), Tag: j.tag, Kind: j.kind, Key: key, IsImported: true}
			d.records = append(d.records, importedRecord(journal.Hash(j.id[len(j.id)-len(journal.Hash{}):]), j))
		}
	}

	if len(d.records) == 0 {
		return nil
	}
	return c.write(ctx, scope, d, key)
}

// write copies the outputs of a pending segment's jobs, and publishes the segment. See journal.Writer.Publish for source.
func (c *converter) write(ctx context.Context, scope string, d *pendingSegment, source string) error {
	w, err := journal.Create(c.staging, scope, d.invocation)
	if err != nil {
		return err
	}
	defer w.Close()

	for batch := range slices.Chunk(d.records, client.MaxOwnBatch) {
		var stored []*storedJob
		for _, r := range batch {
			if r.State == journal.Done && r.stored != nil {
				stored = append(stored, r.stored)
			}
		}
		blobs, err := c.db.copyOutputs(ctx, w, stored)
		if err != nil {
			return err
		}

		records := make([]journal.Record, len(batch))
		for i, r := range batch {
			if blob, ok := blobs[r.ID]; ok {
				r.Output = blob
			}
			records[i] = r.Record
		}
		if err := w.Append(records...); err != nil {
			return err
		}
	}

	for _, t := range d.events {
		if err := w.AppendEvent(journal.Event{Type: t}); err != nil {
			return err
		}
	}
	return w.Publish(c.state, source)
}

// pendingSegments returns the segments of a run, oldest first. There is one for the earliest invocation with each
// Invocation.Version (a hash of the command's programs), and one for the last invocation.
// stored has the run's jobs in the database.
func (r *oldRun) pendingSegments(stored []*storedJob) (pendingSegments []*pendingSegment) {
	byVersion := map[string]*pendingSegment{}
	for _, inv := range slices.SortedFunc(maps.Values(r.invocations), func(a, b *journal.Invocation) int { return a.Time.Compare(b.Time) }) {
		if inv == r.last || byVersion[inv.Version] == nil {
			byVersion[inv.Version] = &pendingSegment{invocation: r.convertInvocation(inv, stored)}
			pendingSegments = append(pendingSegments, byVersion[inv.Version])
		}
	}
	if len(pendingSegments) == 0 { // 0.2.0 had no journals
		pendingSegments = append(pendingSegments, &pendingSegment{invocation: r.convertInvocation(r.guessInvocation(stored), stored)})
	}
	last := pendingSegments[len(pendingSegments)-1]
	for e := range r.events {
		last.events = append(last.events, e)
	}

	// Take from the database the jobs that 0.2.0 submitted, and that no later release has seen.
	byID := map[jobs.ID]*storedJob{}
	isReplaced := map[string]bool{} // jobs whose record comes from the database, not from the journal's entry
	occurrences := map[string]int{}
	for _, j := range stored {
		byID[j.id] = j
		occurrences[j.name]++
		job := legacyHash(j.name, strconv.Itoa(occurrences[j.name]))[:2*len(journal.Hash{})]
		if r.isOnlyInDatabase(job) {
			isReplaced[job] = true
			last.records = append(last.records, importedRecord(parseHash(job), j))
		}
	}
	for _, e := range slices.SortedFunc(maps.Values(r.entries), func(a, b *entry) int { return cmp.Compare(a.line, b.line) }) {
		if !isReplaced[e.Job] {
			d := cmp.Or(byVersion[e.Version], last)
			d.records = append(d.records, r.convertEntry(e, byID, d.invocation.Time))
		}
	}
	return pendingSegments
}

// isOnlyInDatabase reports whether only the database describes a job of the run.
func (r *oldRun) isOnlyInDatabase(job string) bool {
	if e := r.entries[job]; e != nil {
		return e.State == stateImported
	}
	return r.first == nil
}

// guessInvocation describes a run without a journal. stored has the run's jobs in the database. If there are none, the
// jobs are at another node, and the result has no Command.
func (r *oldRun) guessInvocation(stored []*storedJob) *journal.Invocation {
	if len(stored) == 0 {
		return &journal.Invocation{Time: r.created}
	}
	return &journal.Invocation{Time: stored[0].created, Tag: stored[0].tag, Command: []jobs.Arg{jobs.Arg(stored[0].kind)}}
}

func (r *oldRun) convertInvocation(inv *journal.Invocation, stored []*storedJob) journal.Invocation {
	converted := *inv
	converted.Run, converted.Name = r.id, r.name
	converted.IsImported = true
	if i := slices.IndexFunc(stored, func(j *storedJob) bool { return j.tag == inv.Tag }); i >= 0 {
		converted.Kind = stored[i].kind
	}
	return converted
}

// convertEntry returns the record of an entry. began is the default for the times that the database lacks.
func (r *oldRun) convertEntry(e *entry, byID map[jobs.ID]*storedJob, began time.Time) pendingRecord {
	record := journal.Record{
		Job: parseHash(e.Job), ID: e.ID, State: e.state(), Revision: 1, Time: began, Name: string(e.Name), IsFile: e.IsFile,
		Key: e.Key, Generation: e.Generation, Recipe: e.Recipe, Input: e.Input, Target: e.Target, WroteTarget: e.WroteTarget,
		Output: journal.Blob{Size: e.Size}, Inline: e.Output, LostFiles: e.LostFiles,
	}
	record.Sum, _ = jobs.ParseValue(e.SHA512) // only an output file has one
	if e.State == stateImported {
		record.Origin = journal.Imported
	}
	if e.HasRun {
		record.Attempt.At = began
	}
	if r.usesRemoteNode() {
		if e.IsStored {
			record.Output.Location = journal.AtNode
		}
		return pendingRecord{Record: record}
	}

	if e.Key != "" { // an entry may precede the job's submission
		record.ID = journal.JobID(e.Key)
	}
	j := byID[record.ID]
	if j == nil {
		return pendingRecord{Record: record}
	}
	record.Time, record.Attempt = cmp.Or(j.ended, j.created), cmp.Or(j.attempt, record.Attempt)
	isOpen := record.State == journal.Queued || record.State == journal.Started
	if isOpen && j.rank == jobs.Completed { // a power cut has lost the last entry
		j.setResult(&record)
	}
	return pendingRecord{record, j}
}

// importedRecord returns the record of a job that is only in the database.
func importedRecord(job journal.Hash, j *storedJob) pendingRecord {
	_, err := os.Lstat(j.name)
	record := journal.Record{
		Job: job, ID: j.id, State: journal.Failed, Origin: journal.Imported, Revision: 1, Time: cmp.Or(j.ended, j.created),
		Name: j.name, IsFile: err == nil, Attempt: j.attempt,
	}
	switch j.rank {
	case jobs.Open:
		record.State = journal.Queued
	case jobs.Completed:
		j.setResult(&record)
	}
	return pendingRecord{record, j}
}

// setResult marks a record as done, with the job's output.
func (j *storedJob) setResult(r *journal.Record) {
	r.State = journal.Done
	r.Output.Size, r.Sum = j.output.Size, j.output.Sum
}

func parseHash(text string) (job journal.Hash) {
	decoded, _ := hex.DecodeString(text) // a damaged hash matches no job
	copy(job[:], decoded)
	return job
}
