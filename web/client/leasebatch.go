package client

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// TakeBatch leases up to n program jobs, at most api.MaxBatchJobs. The caller reads each input
// with OpenInput, and manages the leases.
func (c *Client) TakeBatch(ctx context.Context, kind string, o WorkOptions, n int) ([]*Taken, error) {
	taken, _, err := c.takeJobs(ctx, kind, o, n)
	return taken, err
}

func (c *Client) decodeBatchJob(j *api.BatchJob, ttl time.Duration) (*Taken, error) {
	t := &Taken{Lease: &Lease{newLease(c, j.Lease, ttl)}, WasLost: j.WasLost}
	action, err := jobs.DecodeAction(j.Action)
	if err != nil {
		return t, err
	}
	t.inputSum, _ = jobs.ParseValue(action.Input) // zero without an input
	if j.InputBytes == 0 || sha512.Sum512(j.Input) == t.inputSum {
		t.input = &spool{mem: *bytes.NewBuffer(j.Input), size: j.InputBytes}
	}
	t.Leased, err = t.Lease.l.newLeased(j, action)
	return t, err
}

// OpenInput returns the job's input, which it downloads if necessary: a small input as data, and a
// large one as an unlinked file that stays open until Close. An error wraps ErrFileUnavailable or
// ErrTempDir if the job is not at fault.
func (t *Taken) OpenInput(ctx context.Context) (data []byte, file *os.File, err error) {
	if t.input == nil {
		input := new(spool)
		if err := t.lease.download(ctx, "/input", "the input of job "+t.ID.String(), t.inputSum, input); err != nil {
			input.Close()
			return nil, nil, err
		}
		t.input = input
	}
	if t.input.file == nil {
		return t.input.mem.Bytes(), nil, nil
	}
	if _, err := t.input.file.Seek(0, io.SeekStart); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrTempDir, err)
	}
	return nil, t.input.file, nil
}

// Renew extends leases of equal duration, normally with one request, and calls lost for each lease that has
// ended. lost may be called concurrently. After other errors a lease may still be valid, so try again later.
func (c *Client) Renew(ctx context.Context, leases []*Lease, lost func(*Lease)) {
	var renewing sync.WaitGroup
	defer renewing.Wait()

	for batch := range slices.Chunk(leases, api.MaxRenewals) {
		out, err := c.renewBatch(ctx, batch)
		if errors.Is(err, ErrUnreachable) || ctx.Err() != nil {
			return
		}
		if IsTemporary(err) { // the nodes are busy, so renewing each lease separately would only add load
			continue
		}

		for _, l := range batch {
			l.l.isWatched.Store(slices.Contains(out.Watched, l.l.ticket))
			isRefused := slices.Contains(out.Refused, l.l.ticket)
			if state := l.l.reportState.Load(); isRefused && state != reportUnsent { // the report has overtaken the renewal
				if state == reportAccepted {
					lost(l)
				}
				continue
			}

			// Renew a lease by itself if the batch failed, or if the node refused this lease: a single renewal also tries the
			// other node.
			if err != nil || isRefused {
				renewing.Go(func() {
					if isLeaseLost(l.l.renew(ctx)) {
						lost(l)
					}
				})
			}
		}
	}
}

// renewBatch renews leases of equal duration, and reports the latest progress of their jobs.
func (c *Client) renewBatch(ctx context.Context, leases []*Lease) (api.Renewed, error) {
	var in api.Renewals
	for _, l := range leases {
		in.Leases = append(in.Leases, l.l.ticket)
		in.Done = append(in.Done, l.l.progress.Load())
	}
	if !slices.ContainsFunc(in.Done, func(done *float64) bool { return done != nil }) {
		in.Done = nil
	}

	r := jsonRequest(http.MethodPost, "/v1/renewals", in)
	r.query = url.Values{"lease": {leases[0].l.ttl.String()}}
	return fetchJSON[api.Renewed](ctx, c, r)
}
