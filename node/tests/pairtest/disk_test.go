package pairtest

import (
	"io/fs"
	"path/filepath"
	"sync/atomic"

	"workmanager/jobs/lib/disk"
)

const blockBytes = 4 << 10

// sizedDisk is a file system whose free space follows the real sizes of the files in a directory. It cannot make a
// write fail, so a test must check isOverdrawn.
type sizedDisk struct {
	dir         string
	total       int64
	otherBytes  atomic.Int64 // taken by files outside dir
	isOverdrawn atomic.Bool  // the files have been larger than the disk
}

func (d *sizedDisk) stat() disk.Space {
	free := d.total - d.otherBytes.Load() - dirBytes(d.dir)
	if free < 0 {
		d.isOverdrawn.Store(true)
	}
	return disk.Space{Free: max(free, 0), Total: d.total}
}

// dirBytes returns the size of all files below dir in whole blocks, plus a block for each directory.
func dirBytes(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // the node has just deleted it
		}

		if entry.IsDir() {
			total += blockBytes
		} else if info, err := entry.Info(); err == nil {
			total += (info.Size() + blockBytes - 1) / blockBytes * blockBytes
		}
		return nil
	})
	return total
}
