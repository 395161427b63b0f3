package worker

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"workmanager/jobs/command"
	"workmanager/node/internal/exec/slotdir"
	"workmanager/web/client"
)

// slotDir is the working directory of a worker's slot. An attached file stays for the next job if
// that job has the same file.
type slotDir struct {
	slotdir.Dir
	files []client.TaskFile // files of the latest job
}

// prepare leaves exactly the given files in the directory, which is created in workDir if necessary.
func (d *slotDir) prepare(ctx context.Context, workDir string, cache *fileCache, files []client.TaskFile, read fileReader) error {
	isWanted := make(map[client.TaskFile]bool, len(files))
	for _, f := range files {
		isWanted[f] = true
	}
	for _, f := range d.files {
		if !isWanted[f] || !cache.isIntact(f, &d.Dir) {
			d.Forget(f.Path)
		}
	}
	d.files = files

	d.clean()
	if d.Path() == "" || filepath.Dir(d.Path()) != workDir {
		d.remove()
		dir, err := os.MkdirTemp(workDir, "workmanager-job-*")
		if err != nil {
			return workerFault(fmt.Errorf("create the job's directory: %w", err))
		}
		d.Use(dir)
	}

	var missing []client.TaskFile
	for _, f := range files {
		if !d.Stamp(f.Path).Exists() {
			missing = append(missing, f)
		}
	}
	if err := cache.copyFiles(ctx, missing, read, d.Path()); err != nil {
		return err
	}

	for _, f := range missing {
		// Backdate the file, so that a write by the program shows in its modification time. If this fails, the next
		// job gets a new copy.
		_ = os.Chtimes(filepath.Join(d.Path(), f.Path), time.Time{}, time.Now().Add(-command.BackdateTime))
		d.Keep(f.Path)
	}

	return nil
}

// Whatever clean and remove leave behind is removed with the worker's directory.
func (d *slotDir) clean()  { _ = d.Clean() }
func (d *slotDir) remove() { _ = d.Remove() }
