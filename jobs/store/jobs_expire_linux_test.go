package store_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/internal/storetest"
)

func init() { storetest.Roles["expire"] = expireOnSmallDisks }

// Guarantee: full-disks.
func TestExpire_leavesRoomForTheCheckpoint(t *testing.T) {
	tier.Long(t)
	if got := storetest.InNamespace(t, "expire", []string{"mount"}); got != "" {
		t.Error(got)
	}
}

// expireOnSmallDisks runs in the namespace, and tries jobs of several sizes with several amounts of free space.
func expireOnSmallDisks() error {
	mnt := os.Args[1]
	if err := storetest.Mount("-t", "tmpfs", "-o", "size=48m", "tmpfs", mnt); err != nil {
		return err
	}

	var failures []error
	for _, argBytes := range []int{20_000, 60_000} {
		for _, freeMiB := range []int64{1, 4, 12} {
			dir := filepath.Join(mnt, "data")
			if err := expireWithLittleRoom(dir, argBytes, freeMiB<<20); err != nil {
				failures = append(failures, fmt.Errorf("jobs of %d bytes, %d MiB free: %w", argBytes, freeMiB, err))
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	return errors.Join(failures...)
}

// expireWithLittleRoom deletes 16 MiB of jobs while the WAL holds pages beyond the end of the database file.
func expireWithLittleRoom(dir string, argBytes int, freeBytes int64) error {
	ctx := context.Background()
	older, newer := 16<<20/argBytes, 256<<10/argBytes
	s, err := store.Open(ctx, dir, store.Options{Node: "a"})
	if err != nil {
		return err
	}
	if err := errors.Join(addCancelledJobs(ctx, s, 0, older, argBytes), s.Close()); err != nil {
		return err
	}

	// After a restart, the WAL holds only the newer jobs, and has no spare room.
	if s, err = store.Open(ctx, dir, store.Options{Node: "a"}); err != nil {
		return err
	}
	defer s.Close()
	if err := addCancelledJobs(ctx, s, older, newer, argBytes); err != nil {
		return err
	}
	if s.Usage().Used <= datadir.FileSize(dir, datadir.Database) {
		return errors.New("the database file already holds all pages")
	}
	if err := s.Replica.Raise(ctx, time.Now().Add(time.Hour)); err != nil {
		return err
	}

	filler := make([]byte, s.Usage().Space.Free-freeBytes)
	if err := os.WriteFile(filepath.Join(dir, "filler"), filler, 0o600); err != nil {
		return err
	}

	if n, err := s.JobTable.Expire(ctx); err != nil || n != older+newer {
		return errors.Join(fmt.Errorf("deleted %d of %d jobs", n, older+newer), err)
	}
	return s.Reclaim(ctx)
}

// addCancelledJobs submits and cancels n jobs, numbered from first.
func addCancelledJobs(ctx context.Context, s *store.Store, first, n, argBytes int) error {
	action := jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(strings.Repeat("x", argBytes))}}
	cancel := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	for i := range n {
		id := number(first + i).ID
		out, err := s.TaskTable.Submit(ctx, []jobs.Order{{ID: id, Action: action}})
		if err != nil {
			return err
		}
		if out[0].Err != nil {
			return out[0].Err
		}
		if _, err := s.JobTable.Record(ctx, []store.Fact{{ID: id, Apply: cancel}}); err != nil {
			return err
		}
	}
	return nil
}
