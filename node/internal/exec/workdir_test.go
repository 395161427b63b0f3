package exec

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestMakeWorkDir_deletesOnlyKilledWorkersDirectories(t *testing.T) {
	root := filepath.Join(t.TempDir(), "[a]")
	dead := filepath.Join(root, ownerAt(filepath.Dir(root)).lock+"1")
	if err := os.MkdirAll(filepath.Join(dead, "files", "of jobs"), 0o700); err != nil {
		t.Fatal(err)
	}
	first, end, err := MakeWorkDir(root)
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	second, endSecond, err := MakeWorkDir(root)
	if err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{dead: false, first: true, second: true} {
		if isDeleted(dir) == want {
			t.Errorf("%s exists: %t, want %t", dir, !want, want)
		}
	}
	endSecond()
	if left, _ := os.ReadDir(root); len(left) != 1 || isDeleted(first) {
		t.Errorf("left: %v, want %q alone", left, first)
	}
}

// No directory here is locked, which is how a live directory looks from another machine.
func TestRemoveAbandoned_trustsOnlyVisibleLocks(t *testing.T) {
	const old = 2 * abandonedAge
	self := networkOwner("h1", "boot 1")
	for _, c := range []struct {
		name      string
		judge     workDirOwner
		prefix    string
		age       time.Duration
		isDeleted bool
	}{
		{"own", self, self.lock, 0, true},
		{"another host", self, networkOwner("h2", "boot 2").lock, old, false},
		{"another machine with this name", self, networkOwner("h1", "boot 2").lock, touchInterval, false},
		{"own, before a reboot", self, networkOwner("h1", "boot 0").lock, old, true},
		{"the NFS server's", self, localOwner.lock, old, false},
		{"an NFS client's", localOwner, self.lock, old, false},
		{"own disk", localOwner, localOwner.lock, 0, true},
	} {
		root := t.TempDir()
		dir := filepath.Join(root, c.prefix+"1")
		if err := errors.Join(os.Mkdir(dir, 0o700), os.Chtimes(dir, time.Time{}, time.Now().Add(-c.age))); err != nil {
			t.Fatal(err)
		}
		c.judge.removeAbandoned(root)
		if isDeleted(dir) != c.isDeleted {
			t.Errorf("%s: deleted: %t, want %t", c.name, !c.isDeleted, c.isDeleted)
		}
	}
}

func TestMakeWorkDir_idleDirectoryStaysYoung(t *testing.T) {
	root := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		dir, remove, err := MakeWorkDir(root)
		if err != nil {
			t.Fatal(err)
		}
		defer remove()
		time.Sleep(2 * abandonedAge)
		synctest.Wait()
		info, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if age := time.Since(info.ModTime()).Abs(); age > touchInterval {
			t.Errorf("the directory is %s old", age)
		}
	})
}

func isDeleted(dir string) bool {
	_, err := os.Stat(dir)
	return os.IsNotExist(err)
}
