package store

import (
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs/disk"
	"workmanager/jobs/store/internal/datadir"
)

func TestDisk_countsFreePagesForHalfOfTheReserve(t *testing.T) {
	const fileBytes, totalBytes = 1000, 5000 // the reserve is 100
	dir := t.TempDir()
	for _, name := range []string{datadir.Database, datadir.Database + "-wal"} {
		if err := os.WriteFile(filepath.Join(dir, name), make([]byte, fileBytes), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		free, reusable                              int64
		refusesClients, refusesOutputs, refusesPeer bool
	}{
		{100, 0, false, false, false},
		{99, 0, true, false, false},
		{75, 0, true, false, false},
		{74, 0, true, true, false},
		{60, 14, true, true, false},
		{60, 15, true, false, false},
		{60, 39, true, false, false},
		{60, 40, false, false, false},
		{50, 0, true, true, false},
		{50, 900, false, false, false},
		{49, 900, true, true, true},
	} {
		d := diskWatch{
			dir:       dir,
			stat:      func(string) (disk.Space, error) { return disk.Space{Free: c.free, Total: totalBytes}, nil },
			usedBytes: func() int64 { return fileBytes - c.reusable },
		}
		got := d.read()
		if (got.Full != nil) != c.refusesClients || (got.NoOutputs != nil) != c.refusesOutputs || got.Short != c.refusesPeer {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
