package integration

import (
	"context"
	"io"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

func TestLease_longLeaseDoesNotDelayCancellation(t *testing.T) {
	c := newNodeClient(t)
	const lease = 10 * time.Minute
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var handlers sync.WaitGroup
	handlers.Add(2)
	cancelOwnJob := func(leased context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		defer handlers.Done()
		if _, err := c.Cancel(ctx, job.ID, false, jobs.AckDefault); err != nil {
			t.Error(err)
		}
		select {
		case <-leased.Done():
		case <-ctx.Done():
			t.Errorf("the handler of %s was not cancelled", job.Kind)
		}
		return nil, context.Canceled
	}
	for _, kind := range []string{"k", "work"} {
		if _, err := c.Submit(ctx, client.Task{Kind: kind}); err != nil {
			t.Fatal(err)
		}
	}
	startServe(t, c, client.ServeOptions{Lease: lease}, cancelOwnJob)
	if ok, err := c.Work(t.Context(), "work", client.WorkOptions{Lease: lease}, cancelOwnJob); !ok || err != nil {
		t.Fatalf("Work = %v, %v", ok, err)
	}
	handlers.Wait()
}
