package legacy

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/private"
	"workmanager/web/api"
	"workmanager/web/client"
)

// database reads the jobs that 0.2.0 and 0.3.0 have left in the private node. A process of such a release may be hosting
// the node.
type database struct {
	state  string
	node   *private.Node // nil if there is no database
	client *client.Client
	// jobs maps the tag hash of every run to its jobs, oldest first. The list is empty unless the run was passed to scan.
	jobs map[string][]*storedJob
}

// storedJob is the part of a job's row that a record needs.
type storedJob struct {
	id              jobs.ID
	tag, kind, name string
	rank            jobs.Rank
	created, ended  time.Time
	attempt         jobs.Try
	output          jobs.Content
	hasOutput       bool // the database has the bytes
}

// openDatabase connects to the private node, if the state directory has a database. Only one machine at a time
// may use that directory, so openDatabase waits until this machine owns it.
func openDatabase(ctx context.Context, state string, notice func(string)) (*database, error) {
	db := &database{state: state, jobs: map[string][]*storedJob{}}
	if !private.HasDatabase(state) {
		return db, nil
	}
	db.node = private.New(private.Config{
		Dir: state, MaxOutput: exec.MaxOutput, Log: slog.New(slog.DiscardHandler), Notice: notice,
		Lost: func(error) {}, // the next request fails
	})
	db.client = db.node.Client()
	if err := db.node.Start(ctx); err != nil {
		db.close()
		return nil, &client.Trouble{Err: err, Next: private.Hint}
	}
	return db, nil
}

func (db *database) close() {
	if db.node != nil {
		db.client.Close()
		db.node.Close()
	}
}

// scan fills db.jobs. It keeps the jobs only of the runs whose tag hashes are in wanted.
func (db *database) scan(ctx context.Context, wanted map[string]bool) error {
	if db.node == nil {
		return nil
	}
	return eachRunJob(ctx, db.client, func(v jobs.View) {
		hash := tagHash(v.Task.Tags.Run)
		list := db.jobs[hash]
		if wanted[hash] {
			list = append(list, &storedJob{
				id: v.ID, tag: v.Task.Tags.Run, kind: v.Kind, name: v.Task.Name, rank: v.Rank, created: v.CreatedAt, ended: v.DoneAt,
				attempt: v.Task.LastTry(), output: v.Task.Output, hasOutput: v.Rank == jobs.Completed && !v.Task.Expired,
			})
		}
		db.jobs[hash] = list
	})
}

// eachRunJob calls visit for each job of a node that belongs to a run, oldest first.
func eachRunJob(ctx context.Context, c *client.Client, visit func(jobs.View)) error {
	search := client.Search{Limit: client.MaxOwnBatch}
	for {
		page, _, err := c.Find(ctx, search)
		for _, v := range page.Jobs {
			if v.Task != nil && v.Task.Tags.Run != "" {
				visit(v)
			}
		}
		if err != nil || !page.More {
			return err
		}
		search.After = page.Cursor
	}
}

func (db *database) tagHashes() []string { return slices.Sorted(maps.Keys(db.jobs)) }

// copyPause makes the node's pauses apply to runs.
func (db *database) copyPause(ctx context.Context) error {
	status, err := db.client.Status(ctx)
	if err != nil {
		return err
	}
	var pause journal.Pause
	for _, p := range status.Pauses {
		if p.Kind == "" {
			pause.All = true
		} else {
			pause.Kinds = append(pause.Kinds, p.Kind)
		}
	}
	return journal.WritePause(db.state, pause)
}

// copyOutputs stores the outputs of up to client.MaxOwnBatch jobs in a segment. The result lacks the outputs
// that have expired or are damaged.
func (db *database) copyOutputs(ctx context.Context, w *journal.Writer, batch []*storedJob) (map[jobs.ID]journal.Blob, error) {
	batch = slices.DeleteFunc(slices.Clone(batch), func(j *storedJob) bool { return !j.hasOutput || j.output.Size == 0 })
	small, err := db.readSmallOutputs(ctx, batch)
	if err != nil {
		return nil, err
	}

	blobs := map[jobs.ID]journal.Blob{}
	for _, j := range batch {
		var blob journal.Blob
		if data := small[j.id]; data != nil {
			blob, err = w.StoreBytes(data)
		} else {
			blob, err = db.copyOutput(ctx, w, j)
		}
		if err != nil {
			return nil, err
		}
		if blob.Size > 0 {
			blobs[j.id] = blob
		}
	}
	return blobs, nil
}

// readSmallOutputs returns those outputs that the node includes in one response.
func (db *database) readSmallOutputs(ctx context.Context, batch []*storedJob) (map[jobs.ID][]byte, error) {
	if len(batch) == 0 {
		return nil, nil
	}

	query := api.EndedQuery{Run: batch[0].tag, MaxOutputBytes: journal.MaxSmallOutput}
	for _, j := range batch {
		query.IDs = append(query.IDs, j.id.String())
	}

	page, err := db.client.Ended(ctx, query)
	if err != nil && !errors.Is(err, client.ErrOldNode) {
		return nil, err
	}

	outputs := map[jobs.ID][]byte{}
	for _, j := range page.Jobs {
		outputs[j.ID] = j.Output
	}
	return outputs, nil
}

// copyOutput stores one output, or returns the zero Blob if it is lost. A large output is linked, since the
// disk may have no room for a copy.
func (db *database) copyOutput(ctx context.Context, w *journal.Writer, j *storedJob) (journal.Blob, error) {
	if j.output.Size <= journal.MaxSmallOutput {
		var buf bytes.Buffer
		err := db.client.Output(ctx, j.id, &buf)
		switch {
		case errors.Is(err, client.ErrDamaged) || jobs.CodeOf(err) == jobs.CodeNotCompleted:
			return journal.Blob{}, nil
		case err != nil:
			return journal.Blob{}, err
		}
		return w.StoreBytes(buf.Bytes())
	}

	f, err := os.Open(private.BlobPath(db.state, j.output.Sum.String()))
	if errors.Is(err, os.ErrNotExist) {
		return journal.Blob{}, nil
	}
	if err != nil {
		return journal.Blob{}, err
	}
	defer f.Close()

	h := sha512.New()
	if _, err := io.Copy(h, f); err != nil || jobs.Value(h.Sum(nil)) != j.output.Sum {
		return journal.Blob{}, err
	}
	if err := ctx.Err(); err != nil {
		return journal.Blob{}, err
	}
	return w.Store(blobFile{io.NewSectionReader(f, 0, j.output.Size), f.Name()})
}

// blobFile is a journal.Source that can be linked.
type blobFile struct {
	*io.SectionReader
	path string
}

func (b blobFile) Link(name string) error { return os.Link(b.path, name) }

// maxActionIDs is the limit of api.ActionRequest.IDs.
const maxActionIDs = 10_000

// PurgeHistory erases the jobs of all runs from the private node c, except the runs that have a
// segment. It must follow Import.
func PurgeHistory(ctx context.Context, state string, c *client.Client) error {
	if len(listNameFiles(state)) > 0 {
		return errors.New("a run of an earlier release is active; wait for it")
	}

	idsByHash := map[string][]string{}
	err := eachRunJob(ctx, c, func(v jobs.View) {
		hash := tagHash(v.Task.Tags.Run)
		idsByHash[hash] = append(idsByHash[hash], v.ID.String())
	})
	if err != nil {
		return err
	}

	// List the segments after the jobs, so that the list includes every run that has started meanwhile.
	segments, err := journal.Segments(state)
	if err != nil {
		return err
	}
	for _, s := range segments {
		if err := s.ReadInvocation(); err != nil {
			return err
		}
		if s.Invocation != nil {
			delete(idsByHash, tagHash(s.Invocation.Tag))
		}
	}

	all := slices.Concat(slices.Collect(maps.Values(idsByHash))...)
	for ids := range slices.Chunk(all, maxActionIDs) {
		if _, err := c.Act(ctx, api.ActionRequest{Do: "purge", IDs: ids}, nil); err != nil {
			return err
		}
	}

	_ = os.Remove(filepath.Join(state, tagsName)) // if this fails, a later run with --key merely finds nothing to import
	return nil
}
