package store

import (
	"os"
	"path/filepath"
	"testing"

	"workmanager/jobs/lib/disk"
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

func TestDisk_truncatingTheWALMakesRoomOnlyForOutputs(t *testing.T) {
	const walBytes = 1000
	dir := t.TempDir()
	wal := filepath.Join(dir, datadir.Database+"-wal")
	d := diskWatch{
		dir: dir,
		stat: func(string) (disk.Space, error) {
			return disk.Space{Free: walBytes - datadir.FileSize(dir, datadir.Database+"-wal"), Total: 5000}, nil
		},
		usedBytes: func() int64 { return 0 },
	}

	for _, size := range []int{walBytes, 0} {
		if err := os.WriteFile(wal, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := d.read(); got.Full == nil || (got.NoOutputs != nil) != (size > 0) {
			t.Errorf("WAL of %d bytes: got %+v", size, got)
		}
	}
}
