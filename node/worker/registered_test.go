package worker

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	hashworker "workmanager/jobs/worker"
)

func TestInstanceWithoutSandbox(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing")) // none can be made then
	var log strings.Builder
	r := Registered{Config: hashworker.Config{Cores: 1, Log: slog.New(slog.NewTextHandler(&log, nil))}, IsInstance: true}
	chainsOnly := false
	err := r.Run(t.Context(), t.Context(), func(cfg hashworker.Config) error {
		chainsOnly = cfg.LastBusy == nil
		return nil
	})
	if err != nil || !chainsOnly || !strings.Contains(log.String(), "this instance takes no programs") {
		t.Errorf("chains only: %v, %v: %s", chainsOnly, err, &log)
	}
}
