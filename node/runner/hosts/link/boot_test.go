package link

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// bootHost is a home and a temporary directory for bootScript, and a small stand-in for the binary.
type bootHost struct {
	t      *testing.T
	dir    string
	binary *executable
}

const standInBinary = `#!/bin/sh
case $1 in check-link) echo hash ;; serve-link) echo "$2 ready {\"Version\":\"$0\"}" ;; esac
`

func newBootHost(t *testing.T, content string) *bootHost {
	h := &bootHost{t: t, dir: filepath.Join(t.TempDir(), "it's here")}
	if out, err := exec.Command("sh", "-ec", `mkdir -p "$0/home" "$0/tmp"; printf %s "$1" >"$0/binary"`, h.dir, content).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	h.binary = executableAt(filepath.Join(h.dir, "binary"))
	h.binary.hash = func() (string, error) { return "hash", nil }
	return h
}

// boot runs bootScript after the commands of a login. It returns the path of the started binary
// below h.dir, and the number of transfers.
func (h *bootHost) boot(login string) (path string, sends int, _ error) {
	shell, err := startProcess([]string{"sh", "-c", `cd "$0"; unset XDG_CACHE_HOME; export HOME="$0/home" TMPDIR="$0/tmp"; ` + login + "\nexec /bin/sh", h.dir}, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	defer shell.stop(true)
	b := &booter{shell: shell, out: bufio.NewReader(shell), onStep: func(isSending bool) {
		if isSending {
			sends++
		}
	}}
	info, err := b.start(h.binary, ownPlatform)
	return strings.TrimPrefix(info.Version, h.dir+"/"), sends, err
}

func TestBoot_installsAndCaches(t *testing.T) {
	const cached = "home/.cache/workmanager/bin/hash/workmanager"
	const damage = `mkdir -p home/.cache/workmanager/bin/hash; f=` + cached + `; : >$f; chmod +x $f; `
	for _, c := range []struct {
		name, login, path string
		sends             int
	}{
		{"first login", "", cached, 1},
		{"login prints", `echo "workmanager-X ready {}"; printf %070000d 1; echo warning >&2`, cached, 1},
		{"no gzip", `mkdir bin; for p in uname mkdir mktemp chmod head cat mv rm rmdir; do ln -s "$(command -v $p)" bin; done; PATH=$PWD/bin`, cached, 1},
		{"no hard links", `mkdir bin; printf '#!/bin/sh\nexit 1\n' >bin/ln; chmod +x bin/ln; PATH=$PWD/bin:$PATH`, cached, 1},
		{"cached binary is empty", damage, cached, 1},
		{"cached binary has another hash", damage + `echo echo other >$f`, cached, 1},
		{"cached binary crashes", damage + `echo 'kill -KILL $$' >$f`, cached, 1},
		{"XDG_CACHE_HOME", `export XDG_CACHE_HOME="$PWD/cache"`, "cache/workmanager/bin/hash/workmanager", 1},
		{"no home", "unset HOME", "tmp/workmanager-bin-", 1},
		{"cache cannot be created", ": >home/.cache", "tmp/workmanager-bin-", 1},
		{"first transfer fails", `mkdir bin; printf '#!/bin/sh\nrm bin/once && exit 1; exec %s -d\n' "$(command -v gzip)" >bin/gzip; chmod +x bin/gzip; : >bin/once; PATH=$PWD/bin:$PATH`, "tmp/workmanager-bin-", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newBootHost(t, standInBinary)
			if path, sends, err := h.boot(c.login); err != nil || !strings.HasPrefix(path, c.path) || sends != c.sends {
				t.Fatalf("started %q after %d transfers: %v; want %q after %d", path, sends, err, c.path, c.sends)
			}
			if left, _ := filepath.Glob(h.dir + "/home/.cache/workmanager/bin/new.*"); len(left) > 0 {
				t.Errorf("left %v", left)
			}
			if c.path == cached {
				if path, sends, err := h.boot(""); err != nil || path != cached || sends != 0 {
					t.Errorf("the second login started %q after %d transfers: %v", path, sends, err)
				}
			}
		})
	}
}

func TestBoot_keepsBinaryThatAnotherHostInstalledMeanwhile(t *testing.T) {
	const other = `d=home/.cache/workmanager/bin/hash; mkdir -p $d; cp binary $d/workmanager; chmod +x $d/workmanager; ln $d/workmanager running`
	h := newBootHost(t, standInBinary)
	path, _, err := h.boot(`mkdir bin; printf '#!/bin/sh\n%s\nexec %s -d\n' '` + other + `' "$(command -v gzip)" >bin/gzip; chmod +x bin/gzip; PATH=$PWD/bin:$PATH`)
	started, startedErr := os.Stat(filepath.Join(h.dir, path))
	running, runningErr := os.Stat(filepath.Join(h.dir, "running"))
	if err := errors.Join(err, startedErr, runningErr); err != nil {
		t.Fatal(err)
	}
	if !os.SameFile(started, running) {
		t.Errorf("%s was replaced", path)
	}
}

func TestBoot_binaryThatCannotRunIsSentOnce(t *testing.T) {
	h := newBootHost(t, "#!/no/such/loader\n")
	if _, sends, err := h.boot(""); err != errNotStarted || sends != 1 {
		t.Errorf("%d transfers: %v; want 1 and %v", sends, err, errNotStarted)
	}
	for _, dir := range []string{"tmp", "home/.cache/workmanager/bin"} {
		if left, _ := os.ReadDir(filepath.Join(h.dir, dir)); len(left) > 0 {
			t.Errorf("left %v in %s", left, dir)
		}
	}
}

func TestBoot_refusals(t *testing.T) {
	for login, want := range map[string]string{
		`mkdir bin; printf '#!/bin/sh\necho Plan9 mips\n' >bin/uname; chmod +x bin/uname; PATH=$PWD/bin:$PATH`: errNotStarted.Error(),
		`exec yes`: "printed more than 1 MiB",
		`exit 1`:   errClosed.Error(),
		`read -r _; IFS='= ' read -r _ mark _; printf '%s system Linux\r\n' "$mark"; exit`: "allocates a terminal",
	} {
		if _, sends, err := newBootHost(t, standInBinary).boot(login); err == nil || !strings.Contains(err.Error(), want) || sends != 0 {
			t.Errorf("%s: %d transfers: %v; want none and %q", login, sends, err, want)
		}
	}
}

func TestConnect_onlyDeniedLoginIsPermanent(t *testing.T) {
	for stderr, isDenied := range map[string]bool{
		"ssh: connect to host h1 port 22: Connection refused":      false,
		"ann@h1: Permission denied (publickey).":                   true,
		"Host key verification failed.\nConnection closed by peer": true,
	} {
		shell, err := startProcess([]string{"sh", "-c", `echo "$0" >&2; exit 255`, stderr}, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = connect(t.Context(), shell, "", func(bool) {})
		reason, _, _ := strings.Cut(stderr, "\n")
		if _, ok := errors.AsType[deniedError](err); err == nil || !strings.HasPrefix(err.Error(), reason) || ok != isDenied || isPermanent(err) != isDenied {
			t.Errorf("%q: %v, permanent: %t", stderr, err, isPermanent(err))
		}
	}
}
