package doctor

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/store"
	"workmanager/node"
	"workmanager/web/api"
)

func TestCheckBackups(t *testing.T) {
	data, folder, now := t.TempDir(), t.TempDir(), time.Now()
	s, err := store.Open(t.Context(), data, store.Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, _, err := node.BackupAndRotate(t.Context(), data, folder, node.Rotation{Keep: 7}, now); err != nil {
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
		got, _ := d.inspectBackupDir(t.Context(), tc.folder, tc.isSet, now.Add(tc.later))
		if got.State != tc.state || !strings.Contains(got.What, tc.want) {
			t.Errorf("%+v: got %+v", tc, got)
		}
	}
}

func TestRun_reportsBackupOfEachNodeOnce(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	old, fresh := now.Add(-5*24*time.Hour), now.Add(-time.Hour)

	// data and folder are those of a node whose last backup is old.
	data, folder, missing := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "missing")
	s, err := store.Open(t.Context(), data, store.Options{Node: "b"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, _, err := node.BackupAndRotate(t.Context(), data, folder, node.Rotation{Keep: 7}, old); err != nil {
		t.Fatal(err)
	}
	recorded := store.LastBackup(data)

	serve := func(name string, backupAt *time.Time) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(api.Status{Node: name, Now: now, Writable: true, LastBackupAt: backupAt})
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	for name, tc := range map[string]struct {
		data, folder string
		a, b         *time.Time
		want         []string // state and node of each finding
	}{
		"elsewhere":            {missing, missing, &old, &old, []string{"warn node a", "warn node b"}},
		"elsewhere_none_old":   {missing, missing, &fresh, nil, []string{"ok node a", "skip node b"}},
		"on_node":              {data, folder, &fresh, &recorded, []string{"ok node a", "warn node b"}},
		"on_node_same_second":  {data, folder, &recorded, &recorded, []string{"warn node a", "warn node b"}},
		"on_node_streamed":     {data, missing, &fresh, &recorded, []string{"ok node a", "warn node b"}},
		"on_node_without_data": {missing, folder, &fresh, &recorded, []string{"ok node a", "warn node b"}},
		"on_another_node":      {data, folder, &fresh, &fresh, []string{"warn " + folder, "ok node a", "ok node b"}},
	} {
		cfg := Config{Timeout: time.Minute, DataDir: tc.data, BackupDir: tc.folder, Nodes: []string{serve("a", tc.a), serve("b", tc.b)}}
		got := slices.DeleteFunc(Run(t.Context(), cfg), func(f Finding) bool { return f.Check != "backups" })

		matches := func(f Finding, want string) bool {
			state, subject, _ := strings.Cut(want, " ")
			return f.State == state && strings.Contains(f.What, subject)
		}
		if !slices.EqualFunc(got, tc.want, matches) {
			t.Errorf("%s: got %+v, want %q", name, got, tc.want)
		}
	}
}
