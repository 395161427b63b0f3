package machine

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
)

func TestClaimName_takesTheFirstFreeName(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for name, lock := range map[string]func(string) (io.Closer, error){"this system": lockOnMachine, "macOS": lockTempFile} {
		t.Run(name, func(t *testing.T) {
			host := rand.Text() // other processes share the locks
			claim := func(want string) (release func()) {
				t.Helper()
				got, release := claimName(host, lock)
				t.Cleanup(release)
				if got != want {
					t.Errorf("got %q, want %q", got, want)
				}
				return release
			}

			claim(host)
			release := claim(host + "-2")
			claim(host + "-3")
			release()
			claim(host + "-2")
		})
	}
}

func TestClaimName_longestHostGivesValidNames(t *testing.T) {
	host := (rand.Text() + strings.Repeat("x", 63))[:63]
	isTaken := map[string]bool{}
	for range 3 {
		name, release := claimName(host, lockOnMachine)
		defer release()
		if err := term.CheckWorkerName(name); err != nil || isTaken[name] {
			t.Errorf("got %q (%v), want a valid new name", name, err)
		}
		isTaken[name] = true
	}
}

func TestClaimName_usesTheProcessIDWithoutLocks(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()+"/missing")
	got, _ := claimName("box", lockTempFile)
	if want := fmt.Sprint("box-", os.Getpid()); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
