package parallel

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

func newInvocation(t *testing.T, stdin string, args ...string) *Invocation {
	t.Helper()
	opts, err := Parse(append([]string{"--plain"}, args...))
	if err != nil {
		t.Fatal(err)
	}
	inv, err := New(t.Context(), opts, Config{Stdin: strings.NewReader(stdin), CPUs: 4})
	if err != nil {
		t.Fatal(err)
	}
	return inv
}

func TestParse_refusesByName(t *testing.T) {
	for line, want := range map[string]string{
		"--tmux x":                "--tmux is not supported",
		"--sqlm x":                "--sqlm (--sqlmaster) is not supported",
		"--fil x":                 "--fil is ambiguous",
		"--tm x":                  "--tm is ambiguous",
		"--total 3 x":             "--total is not supported",
		"--X x":                   "--X is not supported",
		"---tag x":                "---tag is not supported",
		"-kp x":                   "-p is not supported",
		"--re x":                  "--re is ambiguous",
		"--tag=1 x":               "--tag takes no value",
		"-j":                      "-j needs a value",
		"--timeout 200% x":        `invalid --timeout "200%"`,
		"--block 1q --pipe x":     `invalid --block "1q"`,
		"--halt now x":            `invalid --halt "now"`,
		"--pipepart x":            "--pipepart needs a file",
		"--pipe x ::: a":          "--pipe reads stdin",
		"--colsep ( x":            "invalid --colsep",
		"--retry-failed":          "needs --joblog",
		"--resume --res r.csv ls": "add --joblog",
	} {
		if _, err := Parse(strings.Fields("--plain " + line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestParseSlots(t *testing.T) {
	for text, want := range map[string]int{"3": 3, "0": maxSlots, "+0": 8, "+2": 10, "-2": 6, "-20": 1, "50%": 4, "1%": 1, "200%": 16, "99999": maxSlots} {
		if got, err := parseSlots(text, 8); got != want || err != nil {
			t.Errorf("%s: got %d and %v, want %d", text, got, err, want)
		}
	}
}

// checkBlocks checks that --pipe and --pipepart lose nothing and cut only between records.
func checkBlocks(t *testing.T, data string, size, records int) {
	file := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(file, []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, mode := range [][]string{{"--pipe"}, {"--pipe", "-N", strconv.Itoa(records)}, {"--pipe", "-L", strconv.Itoa(records)}, {"--pipepart", "-a", file}} {
		for _, format := range [][2]string{{"\n", ""}, {"", ">"}, {"\n", ">"}, {"\n\n", ""}} {
			inv := newInvocation(t, data, append(mode, "--recend", format[0], "--recstart", format[1], "--block", strconv.Itoa(size), "cat")...)
			var all bytes.Buffer
			for r, err := range inv.Records(t.Context()) {
				if err != nil {
					t.Fatal(err)
				}
				cut := all.Len()
				if n, err := r.Stdin.WriteTo(&all); err != nil || n == 0 || n != r.Stdin.Size() {
					t.Fatalf("%q %q: wrote %d of %d bytes: %v", mode, format, n, r.Stdin.Size(), err)
				}
				if release(r); cut > 0 && !(strings.HasSuffix(data[:cut], format[0]) && strings.HasPrefix(data[cut:], format[1])) {
					t.Fatalf("%q %q: %q is cut at %d", mode, format, data, cut)
				}
			}
			if all.String() != data {
				t.Fatalf("%q %q, blocks of %d: got %q, want %q", mode, format, size, &all, data)
			}
		}
	}
}

func TestBlocks_keepAllRecordsWhole(t *testing.T) {
	t.Setenv("PARALLEL_SHELL", "sh")
	for seed := range tier.Repeats(20, 300) {
		rng := rand.New(rand.NewPCG(uint64(seed), 31))
		data := make([]byte, rng.IntN(200))
		for i := range data {
			data[i] = "aaab\n\n>"[rng.IntN(7)]
		}
		checkBlocks(t, string(data), 1+rng.IntN(40), 1+rng.IntN(4))
	}
}

func FuzzBlocks(f *testing.F) {
	f.Setenv("PARALLEL_SHELL", "sh")
	f.Add(">a\n\n>b\nc", uint8(3), uint8(1))
	f.Fuzz(func(t *testing.T, data string, size, records uint8) {
		checkBlocks(t, data, int(size)+1, int(records)+1)
	})
}

func FuzzTemplate(f *testing.F) {
	f.Add("echo {1/.} {%a} {/a/b} {:1:2} {-1} {+..}", "a/b.c")
	f.Fuzz(func(_ *testing.T, text, value string) {
		x := &syntax{placeholderOptions: placeholderOptions{plus: true}, names: []string{value}}
		if c, err := x.parseCommand(&Options{command: []string{text}, repeatsContext: true}); err == nil {
			c.line(&jobValues{values: []string{value, ""}, expandsToCode: true}, verbatim) // must not panic
		}
	})
}
