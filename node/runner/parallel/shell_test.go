package parallel

import (
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/runner/input"
)

// randomValue returns bytes other than NUL, with many that are special to a shell.
func randomValue(rng *rand.Rand) string {
	const special = "'\"\\$`!*?[]{}()<>|&;#~=% \t\n\r-+^\x01\x7f"
	value := make([]byte, rng.IntN(12))
	for i := range value {
		if value[i] = byte(1 + rng.IntN(255)); rng.IntN(2) == 0 {
			value[i] = special[rng.IntN(len(special))]
		}
	}
	return string(value)
}

func TestLaunch_anyValueReachesTheCommandUnchanged(t *testing.T) {
	printf, err := exec.LookPath("printf")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"sh", "bash", "zsh", "fish"} {
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath(name); err != nil {
				t.Skipf("%s is not installed", name)
			}
			t.Setenv("PARALLEL_SHELL", name)
			t.Setenv("HOME", t.TempDir())
			for seed := range tier.Repeats(2, 20) {
				rng := rand.New(rand.NewPCG(uint64(seed), 31))
				values := make([]string, 500)
				for i := range values {
					values[i] = randomValue(rng)
				}
				t.Setenv("LC_ALL", []string{"C", "C.UTF-8"}[seed%2])
				// The first command needs no shell, and the others do.
				for _, args := range [][]string{{printf, `'%s\000'`}, {"true;", printf, `'%s\000'`, "{}"}, {"-q", "printf", `%s\000`}} {
					l, err := newInvocation(t, "", args...).Launch(input.Record{N: 1, Fields: values}, 1, "")
					if err != nil {
						t.Fatal(err)
					}
					out, err := exec.CommandContext(t.Context(), l.Path, l.Args[1:]...).Output()
					got := strings.Split(string(out), "\x00")
					if err != nil || len(got) != len(values)+1 {
						t.Fatalf("seed %d, %q: got %d values, error %v", seed, args, len(got)-1, err)
					}
					for i, want := range values {
						if got[i] != want {
							t.Fatalf("seed %d, %q: got %q, want %q", seed, args, got[i], want)
						}
					}
				}
			}
		})
	}
}

func TestShell_isSkippedOnlyForSimpleLines(t *testing.T) {
	t.Setenv("BASH_FUNC_sort%%", "() { :; }")
	s := &shell{path: "/bin/sh", canBypass: true}
	for line, want := range map[string][]string{
		`cat 'a b' "c"d ''`: {"cat", "a b", "cd", ""},
		`true 1`:            {"true", "1"},
		`echo -n a`:         nil, `cd /`: nil, `A=1 cat`: nil, `cat *`: nil, `cat ~`: nil, `cat "$a"`: nil, `cat a >b`: nil,
		`cat 'a`: nil, `sort a`: nil, `no-such-program`: nil, `time cat`: nil, `cat a # b`: nil, "cat a\ncat b": nil, ``: nil,
	} {
		if want == nil {
			want = []string{"/bin/sh", "-c", line}
		}
		if _, got := s.command(line, true); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
