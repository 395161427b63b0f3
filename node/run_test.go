package node

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
)

func TestService_isNamedIfItDoesNotStop(t *testing.T) {
	hung := start("the history", func() error {
		<-t.Context().Done()
		return nil
	})

	const want = "the history did not stop within 1ms"
	if err := hung.await(time.Millisecond); err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestRunLocalWorker_startsNoWorkerAfterAStop(t *testing.T) {
	var log strings.Builder
	n := openNode(t, Parts{Log: slog.New(slog.NewTextHandler(&log, nil))}, func(cfg *Config) { cfg.Workers = 1 })
	stopped, stop := context.WithCancel(t.Context())
	stop()

	jobstest.Check(t, n.runLocalWorker(stopped))
	if strings.Contains(log.String(), "measured the kernels") {
		t.Errorf("the stop has waited for the worker to start:\n%s", &log)
	}
}
