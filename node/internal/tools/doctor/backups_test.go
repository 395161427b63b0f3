package doctor

import (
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
	missing := filepath.Join(folder, "missing")
	for _, tc := range []struct {
		folder      string
		isSet       bool
		later       time.Duration
		state, want string
	}{
		{folder, true, 26 * time.Hour, OK, "has 1 backup in"},
		{folder, true, 31 * time.Hour, Warn, "old"},
		{t.TempDir(), false, 0, Warn, "has no backups"},
		{missing, false, 0, Skip, "does not exist"},
		{missing, true, 0, Fail, "no such file"},
	} {
		var d doctor
		d.checkBackups(t.Context(), tc.folder, tc.isSet, now.Add(tc.later))
		if len(d.found) != 1 || d.found[0].State != tc.state || !strings.Contains(d.found[0].What, tc.want) {
			t.Errorf("%+v: got %+v", tc, d.found)
		}
	}
}
