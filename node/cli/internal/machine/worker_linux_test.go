package machine

import (
	"os"
	"testing"

	"workmanager/jobs/lib/disk"
)

func TestPreferDiskTempDir(t *testing.T) {
	const tmpfs, notTmpfs = "/dev/shm", "/proc"
	if !disk.IsInMemory(tmpfs) {
		t.Skip("unsupported: " + tmpfs + " is not a tmpfs")
	}
	dir := t.TempDir()
	for name, tt := range map[string]struct {
		env, defaultDir, onDisk string
		want                    string
		wantErr                 bool
	}{
		"default in memory":     {defaultDir: tmpfs, onDisk: dir, want: dir},
		"default not in memory": {defaultDir: notTmpfs, onDisk: dir},
		"TMPDIR is set":         {env: tmpfs, defaultDir: tmpfs, onDisk: dir, want: tmpfs},
		"no other directory":    {defaultDir: tmpfs, onDisk: dir + "/missing", wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", tt.env)
			err := preferDiskTempDir(tt.defaultDir, tt.onDisk)
			if got := os.Getenv("TMPDIR"); got != tt.want || (err != nil) != tt.wantErr {
				t.Errorf("TMPDIR = %q, error %v; want %q, an error: %v", got, err, tt.want, tt.wantErr)
			}
		})
	}
}
