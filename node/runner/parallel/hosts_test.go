package parallel

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"workmanager/node/runner"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/hosts"
	"workmanager/node/runner/input"
	"workmanager/node/runner/pool"
)

// enterHome makes a temporary directory the home, and its subdirectory w the current directory.
func enterHome(t *testing.T, files map[string]string) (dir string) {
	t.Helper()
	home := t.TempDir()
	files["w/tool"] = ""
	for name, content := range files {
		path := filepath.Join(home, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("HOME", home)
	t.Setenv("PARALLEL_HOME", "")
	t.Setenv("PARALLEL_SSH", "")
	t.Setenv("PARALLEL_SHELL", "sh")
	t.Chdir(filepath.Join(home, "w"))
	return filepath.Join(home, "w")
}

func TestNew_readsLoginsAndCountsSlots(t *testing.T) {
	enterHome(t, map[string]string{".parallel/sshloginfile": "a\n", ".parallel/lab": "b\n", "w/hosts": "\uFEFF# all\r\n\r\n2/a # fast\r\n b,c"})
	for line, want := range map[string]string{ // names, local slots, all slots
		"-j3":                          "[] 3 3",
		"-S 2/:":                       "[] 2 2",
		"-S a -S 1/ann@b,a":            "[a ann@b] 0 5",
		"-S 2/a,: -j200%":              "[a] 8 12",
		"-S 2/a,1/: -j+1":              "[a] 2 5",
		"-S 8/a -j2":                   "[a] 0 2",
		"-S a -j0":                     "[a] 0 128",
		"-S ..,- --slf lab":            "[b a in] 0 12",
		"--slf hosts":                  "[a b c] 0 10",
		`-S 1/ssh_-J_x,,y\,z_a,a:2222`: "[ssh -J x,y,z a a:2222] 0 5",
	} {
		args := strings.Fields(line + " true ::: 1")
		args[1] = strings.ReplaceAll(args[1], "_", " ")
		inv := newInvocation(t, "in\n", args...)
		var names []string
		for _, h := range inv.hosts {
			names = append(names, h.Name)
		}
		if got := fmt.Sprint(names, inv.localSlots, inv.slots); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}

func TestParseLogin_buildsTheCommand(t *testing.T) {
	for _, tc := range []struct{ text, client, host, part, suffix string }{
		{"4/ann@h", "", "h", "ssh", "-- ann@h sh"},
		{"ssh -p 22 h", "other", "h", `exec ssh -p 22 "$@"`, "-- h sh"},
		{"2//usr/bin/ssh h", "", "h", `exec /usr/bin/ssh "$@"`, "-- h sh"},
		{"pod", "kubectl exec -i", "pod", `/bin/sh -c exec kubectl exec -i "$@" sh pod`, "pod -- sh"},
	} {
		l, err := parseLogin(tc.text, tc.client)
		if got := strings.Join(l.Command, " "); err != nil || l.host != tc.host || !strings.Contains(got, tc.part) || !strings.HasSuffix(got, tc.suffix) {
			t.Errorf("%s: got %s on %s, %v", tc.text, got, l.host, err)
		}
	}
}

func TestNew_refusesRemoteOptionsByName(t *testing.T) {
	enterHome(t, map[string]string{})
	for line, want := range map[string]string{
		"-S a --onall x":                  "--onall is not supported",
		"-S a --nonall x":                 "--nonall is not supported",
		"-S @g/a x":                       "host groups are not supported",
		"-S a --env A,_ x":                "--env _ is not supported",
		"-S -oProxyCommand=x x":           "cannot start with a hyphen",
		"-S 0/a x":                        "the number before the slash",
		"-S , x":                          "name no host",
		"-S - x":                          "both the hosts and the input",
		"--slf none x":                    "read the hosts: open none",
		"-S a --bf none x":                "--basefile: stat none",
		"-S a --bf tool --wd {} x":        "a placeholder in --wd",
		"-S a --bf ../w/tool --wd ... x":  "needs a relative name",
		"-S a --return /etc/{} x":         "not below the current directory",
		"-S a --return .././{} x":         "not below the current directory",
		"-S a --trc {}.o x ::: ok ../bad": "--return ../bad.o: not below",
		"-S a --return [ x":               "write a literal [",
	} {
		opts, err := Parse(strings.Fields("--plain " + line))
		if err == nil {
			_, err = New(t.Context(), opts, Config{Stdin: strings.NewReader(""), Stderr: io.Discard, CPUs: 4})
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestLaunch_describesDirectoryAndReturnsOnAHost(t *testing.T) {
	dir := enterHome(t, map[string]string{})
	for _, tc := range []struct {
		options, values, dir string
		returns              []fileglob.Pattern
	}{
		{"--return {.}_*", "d/[a].x", ".", []fileglob.Pattern{{Glob: `d/\[a]_*`}}},
		{"--wd . -X --return {}.o", "a b", "w", []fileglob.Pattern{{Glob: "a.o"}, {Glob: "b.o"}}},
		{"--wd ... --return {}", dir + "/d/./e/a", "", []fileglob.Pattern{{Glob: "e/a", Into: "d"}}},
		{"--wd x/{/} --return {}", dir + "/d/a", "x/a", []fileglob.Pattern{{Glob: "d/a", Base: dir}}},
	} {
		inv := newInvocation(t, "", strings.Fields("-S h "+tc.options+" true")...)
		spec := &runner.JobSpec{Input: input.Record{N: 1, Fields: strings.Fields(tc.values)}}
		launch, err := inv.Launch(spec.Input, 1, "h")
		l := hosts.Launch{Launch: &launch}
		err = errors.Join(err, hostFrontend{inv}.Launch(spec, &pool.Slot{Machine: &pool.Machine{Name: "h"}, Number: 1}, &l))
		if err != nil || l.Path != "sh" || l.Remote.Dir != tc.dir || !reflect.DeepEqual(l.Remote.Return, tc.returns) {
			t.Errorf("%s: got %s in %q with %+v, %v", tc.options, l.Path, l.Remote.Dir, l.Remote.Return, err)
		}
	}
}
