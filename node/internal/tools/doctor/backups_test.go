package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/store"
	"workmanager/node"
)

func TestCheckBackups(t *testing.T) {
	data, folder, now := t.TempDir(), t.TempDir(), time.Now()
	s, err := store.Open(t.Context(), data, store.Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, _, err := node.Backup(t.Context(), data, folder, 7, now); err != nil {
		t.Fatal(err)
	}
	// A stream or another destination shows only in the data directory.
	streamed := t.TempDir()
	if err := os.WriteFile(filepath.Join(streamed, "last-backup"), []byte(now.Add(48*time.Hour).Format(time.RFC3339)), 0o600); err != nil {
		t.Fatal(err)
	}
	// The folder's backups are of the directory from which the data was moved.
	moved := t.TempDir()
	if err := os.WriteFile(filepath.Join(moved, "last-backup"), []byte(now.Add(-48*time.Hour).Format(time.RFC3339)), 0o600); err != nil {
		t.Fatal(err)
	}
	missing := filepath.Join(folder, "missing")
	for _, tc := range []struct {
		data, folder string
		isSet        bool
		later        time.Duration
		state, want  string
	}{
		{data, folder, false, 26 * time.Hour, OK, "has 1 backup in"},
		{data, folder, true, 31 * time.Hour, Warn, "old"},
		{missing, t.TempDir(), false, 0, Warn, "has no backups"},
		{missing, missing, false, 0, Skip, "does not exist"},
		{data, missing, true, 0, Fail, "no such file"},
		{streamed, folder, false, 50 * time.Hour, OK, "the last backup"},
		{streamed, t.TempDir(), false, 50 * time.Hour, OK, "the last backup"},
		{streamed, missing, false, 79 * time.Hour, Warn, "the last backup"},
		{streamed, folder, true, 50 * time.Hour, Warn, "has 1 backup in"},
		{moved, folder, false, 0, Warn, "the last backup"},
		{moved, folder, true, 0, Warn, "the last backup"},
	} {
		d := newDoctor(Config{DataDir: tc.data})
		d.checkBackups(t.Context(), tc.folder, tc.isSet, now.Add(tc.later))
		if len(d.findings) != 1 || d.findings[0].State != tc.state || !strings.Contains(d.findings[0].What, tc.want) {
			t.Errorf("%+v: got %+v", tc, d.findings)
		}
	}
}
