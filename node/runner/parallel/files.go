package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// validateFiles checks --files, and sets the buffering that it needs.
func (o *Options) validateFiles() error {
	if o.buffering == ungrouped { // no output is collected
		o.files = false
	}
	if !o.files {
		return nil
	}
	o.buffering = grouped
	if o.DryRun {
		return errors.New("--files is not supported with --dry-run, which creates no files; omit --files to see the commands")
	}
	if err := unix.Access(o.filesDir()+"/", unix.W_OK); err != nil {
		return fmt.Errorf("--files cannot write to %s: %w; name another directory with --tmpdir", o.filesDir(), err)
	}
	return nil
}

func (o *Options) filesDir() string { return cmp.Or(o.tempDir, os.TempDir()) }

// saveOutput writes a job's stdout to a new file for --files, and returns the file's name. A resume saves a
// stored output again, since the earlier file may be gone.
func (s *sink) saveOutput(stdout io.Reader) (string, error) {
	f, err := os.CreateTemp(s.opts.filesDir(), "par*.par")
	if err != nil {
		return "", fmt.Errorf("--files: %w", err)
	}
	_, err = io.Copy(f, stdout)
	if err = cmp.Or(err, f.Close()); err != nil {
		_ = os.Remove(f.Name()) // the first error is more specific
		return "", fmt.Errorf("--files: %w", err)
	}
	return f.Name(), nil
}
