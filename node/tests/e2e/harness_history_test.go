//go:build linux

package e2e

import (
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// A history is a data directory of node a, with the finished jobs of a Celery application.
const (
	historyKinds    = 20
	historyLabels   = 5000
	historyFailures = 0.03
	historyInterval = time.Second / 20 // between two jobs
	historyBatch    = 2000
	// historyGap separates the oldest jobs from the rest, so that a retention can select exactly those.
	historyGap = 4 * time.Hour
)

// oldestJobs returns how many jobs of a history come before the gap.
func oldestJobs(size int) int { return min(60_000, size/historyBatch/2*historyBatch) }

// ensureHistory returns the directory parent/size, and builds a history there unless it exists.
func ensureHistory(tb testing.TB, parent string, size int) string {
	tb.Helper()
	dir := filepath.Join(parent, strconv.Itoa(size))
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	partial := dir + ".partial"
	if err := errors.Join(os.MkdirAll(parent, 0o700), os.Mkdir(partial, 0o700)); err != nil {
		tb.Fatalf("%v; remove it unless another build is running", err)
	}
	h := &historyBuilder{tb: tb, rand: rand.New(rand.NewPCG(1, 2))}
	h.now = time.Now().Add(-historyGap - time.Duration(size)*historyInterval)
	var err error
	h.store, err = store.Open(tb.Context(), partial, store.Options{
		Node: "a",
		Now:  func() time.Time { return h.now },
		DSN:  "&_pragma=synchronous(OFF)&_pragma=cache_size(-500000)&_pragma=wal_autocheckpoint(100000)",
	})
	if err != nil {
		tb.Fatal(err)
	}
	for done := 0; done < size; done += historyBatch {
		if done == oldestJobs(size) {
			h.now = h.now.Add(historyGap)
		}
		h.finish(h.submit(min(historyBatch, size-done)))
		h.now = h.now.Add(historyBatch * historyInterval)
	}
	if err := h.store.Close(); err != nil {
		tb.Fatal(err)
	}
	if err := os.Rename(partial, dir); err != nil {
		tb.Fatal(err)
	}
	return dir
}

type historyBuilder struct {
	tb    testing.TB
	store *store.Store
	rand  *rand.Rand
	now   time.Time
}

// celeryMessage returns an input that is as long as a small task's message.
func celeryMessage(taskID string) string { return fmt.Sprintf("%-900q", taskID) }

// submit submits and leases count jobs.
func (h *historyBuilder) submit(count int) []jobs.Outcome {
	orders := make([]jobs.TaskSpec, count)
	for i := range orders {
		id, err := jobs.NewID(h.now.Add(time.Duration(i)*historyInterval), cryptorand.Reader)
		if err != nil {
			h.tb.Fatal(err)
		}
		taskID := jobs.KeyID("", "", strconv.Itoa(h.rand.Int())).String() // in random order, like Celery's
		input := h.upload(celeryMessage(taskID))
		defer input.Release()
		orders[i] = jobs.TaskSpec{
			ID:     id,
			Name:   taskID + " shop.tasks.send_receipt",
			Tags:   jobs.Tags{Label: fmt.Sprint("tenant-", h.rand.IntN(historyLabels))},
			Action: jobs.Action{Kind: fmt.Sprint("celery.queue", h.rand.IntN(historyKinds))},
			Input:  input,
			Worker: "celery@old",
			TTL:    time.Minute,
		}
	}
	return h.check(h.store.TaskTable.Submit(h.tb.Context(), orders))
}

// finish completes or fails each leased job.
func (h *historyBuilder) finish(leased []jobs.Outcome) {
	reports := make([]jobs.TaskReport, len(leased))
	for i := range reports {
		r := &reports[i]
		r.Ticket = leased[i].Ticket
		if h.rand.Float64() < historyFailures {
			r.Error = fmt.Sprintf("DoesNotExist: order %d was not found", 10_000+h.rand.IntN(1e6))
			r.Final = true
			continue
		}
		r.Output = h.upload("")
		defer r.Output.Release()
	}
	h.check(h.store.Leases.Report(h.tb.Context(), reports))
}

func (h *historyBuilder) upload(data string) *store.Upload {
	u, err := h.store.Blobs.Upload(h.tb.Context(), strings.NewReader(data), 1<<20)
	if err != nil {
		h.tb.Fatal(err)
	}
	return u
}

func (h *historyBuilder) check(outcomes []jobs.Outcome, err error) []jobs.Outcome {
	for i := range outcomes {
		err = errors.Join(err, outcomes[i].Err)
	}
	if err != nil {
		h.tb.Fatal(err)
	}
	return outcomes
}
