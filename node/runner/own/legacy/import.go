package legacy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/durable"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/private"
)

const (
	// importLockName is the file whose lock an importing process holds.
	importLockName = "import.lock"
	// tagsName is the file with the tag hashes of the database's runs that are not imported. Each hash belongs to a
	// finished run or to a --key. Its jobs are imported when a run starts with a --key that has this hash.
	tagsName = "released-tags"

	lockInterval = 20 * time.Millisecond
	noticeAfter  = time.Second
)

// Import converts the runs that 0.2.0 and 0.3.0 have left in the state directory, except those that are still active. key
// is the --key of the run that is about to start, or "". With nothing to import, Import makes a few system calls and takes
// no lock. notice announces a slow import.
func Import(ctx context.Context, state, key string, notice func(string)) error {
	if len(listNameFiles(state)) == 0 && !private.HasReleaseChanges(state) && !isKeyPending(state, key) {
		return nil
	}
	if err := journal.CheckFormat(state); err != nil {
		return err
	}
	timer := time.AfterFunc(noticeAfter, func() { notice("importing the runs of an earlier release") })
	defer timer.Stop()
	if err := importAll(ctx, state, key, notice); err != nil {
		return fmt.Errorf("import the runs of an earlier release: %w", err)
	}
	return nil
}

func importAll(ctx context.Context, state, key string, notice func(string)) error {
	lock, err := lockImport(ctx, state)
	if err != nil {
		return err
	}
	defer lock.Close()
	files, err := lockNameFiles(state)
	defer func() {
		for _, f := range files {
			_ = f.Close() // the files were only read
		}
	}()
	if err != nil {
		return err
	}
	hasChanges := private.HasReleaseChanges(state)
	if len(files) == 0 && !hasChanges && !isKeyPending(state, key) {
		return nil
	}

	// The files are read once this host owns the directory, since locks may be local to a host.
	db, err := openDatabase(ctx, state, notice)
	if err != nil {
		return err
	}
	defer db.close()
	runs, err := readRuns(files)
	if err != nil {
		return err
	}
	staging, err := os.MkdirTemp(state, journal.StagingPrefix)
	if err != nil {
		return err
	}
	defer os.RemoveAll(staging)
	c := converter{state: state, staging: staging, db: db}
	imported, err := c.convert(ctx, runs, key)
	if err != nil {
		return err
	}

	pending := readPending(state)
	if hasChanges {
		if err := db.copyPause(ctx); err != nil {
			return err
		}
		pending = db.tagHashes()
	}
	pending = slices.DeleteFunc(pending, func(hash string) bool { return imported[hash] })
	if err := durable.WriteFile(filepath.Join(state, tagsName), []byte(strings.Join(pending, "\n"))); err != nil {
		return err
	}
	private.ClearReleaseChanges(state)
	for _, f := range files {
		if isLinked(f) {
			err = cmp.Or(err, remove(f))
		}
	}
	return err
}

// lockImport waits until no other process imports. The lock lasts until the file is closed.
func lockImport(ctx context.Context, state string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(state, importLockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for !tryLock(f) {
		if err := ctxtime.Sleep(ctx, lockInterval); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, nil
}

// readPending returns the tag hashes of the runs that are not imported yet; see tagsName.
func readPending(state string) []string {
	text, _ := os.ReadFile(filepath.Join(state, tagsName)) // absent unless 0.2.0 or 0.3.0 was used
	return strings.Fields(string(text))
}

// isKeyPending reports whether the database has jobs of a --key that are not imported.
func isKeyPending(state, key string) bool {
	return key != "" && slices.Contains(readPending(state), keyHash(key))
}

// legacyHash is the hash function of 0.2.0 and 0.3.0.
func legacyHash(parts ...string) string {
	h := sha256.New()
	for _, p := range parts {
		fmt.Fprintf(h, "%d:%s", len(p), p)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// nameHash returns the part after "~" in the tag of the run with a random name, and keyHash that for a --key.
func nameHash(name string) string { return legacyHash(name)[:8] }

func keyHash(key string) string { return nameHash("key " + key) }

func tagHash(tag string) string { return tag[strings.LastIndexByte(tag, '~')+1:] }
