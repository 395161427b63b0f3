package backup_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

// BenchmarkBackup times Create, Check and Restore for 10,000 inputs of 100 KiB in TMPDIR:
//
//	go test -run '^$' -bench 'Backup$' -benchtime 1x ./jobs/store/backup
func BenchmarkBackup(b *testing.B) {
	const files, size, clients = 10_000, 100 << 10, 16
	dir, out := b.TempDir(), b.TempDir()
	s := storetest.Open(b, dir, store.Options{})
	var load sync.WaitGroup
	for client := range clients {
		load.Go(func() {
			input := make([]byte, size)
			for i := client; i < files; i += clients {
				binary.BigEndian.PutUint64(input, uint64(i))
				if err := submitInput(s, taskID(byte(client), i), input); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	load.Wait()
	file, to := filepath.Join(out, "copy"), filepath.Join(out, "data")
	for b.Loop() {
		steps := []struct {
			name string
			run  func() (backup.Info, error)
		}{
			{"backup-s", func() (backup.Info, error) { return backup.Create(b.Context(), dir, file, time.Now()) }},
			{"check-s", func() (backup.Info, error) { return backup.Check(b.Context(), file) }},
			{"restore-s", func() (backup.Info, error) { return backup.Restore(b.Context(), file, to) }},
		}
		for _, step := range steps {
			begin := time.Now()
			if info, err := step.run(); err != nil || info.Contents != files {
				b.Fatalf("%s: %+v, %v", step.name, info, err)
			}
			b.ReportMetric(time.Since(begin).Seconds(), step.name)
		}
		if err := os.RemoveAll(to); err != nil {
			b.Fatal(err)
		}
		if err := os.Remove(file); err != nil {
			b.Fatal(err)
		}
	}
}
