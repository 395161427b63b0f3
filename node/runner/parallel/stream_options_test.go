package parallel

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// readStreams returns the stdin of each job, of which only one runs at a time.
func readStreams(t *testing.T, inv *Invocation) (streams []string) {
	t.Helper()
	for r, err := range inv.Records(t.Context()) {
		var b strings.Builder
		if err == nil {
			_, err = r.Stdin.WriteTo(&b)
		}
		if err != nil {
			t.Fatal(err)
		}
		release(r)
		streams = append(streams, b.String())
	}
	return streams
}

func TestPipe_optionsShapeTheBlocks(t *testing.T) {
	for _, c := range []struct{ args, stdin, want string }{
		{"--skip-first-line --header : -N1", "x\nh\na\nb\n", "h\na\n|h\nb\n"},
		{"-r -N2", "a\n \n\nb\nc\n", "a\nb\n|c\n"},
		{"-d , -N1", "a,b\nc,", "a,b\n|c,"},
		{"--csv -N1", "\"a\nb\",c\nd\n", "\"a\nb\",c\n|d\n"},
		{"--csv --block 6", "x\n\"a\nb\"\n", "x\n|\"a\nb\"\n"},
		{"--rrs --recstart > --recend ;", ">>a;;>>b;>;;", ">a;>b;"},
		{"--rrs --recend ; -N1", "a;;b;", "a|b"},
		{"--round -j2 -N1 -k --header :", "h\n1\n2\n3\n", "h\n1\n3\n|h\n2\n"},
		{"--round -j3 -N1", "1\n2\n", "1\n|2\n|"},
		{"--round -j2", "", "|"},
	} {
		inv := newInvocation(t, c.stdin, strings.Fields("--pipe "+c.args+" cat")...)
		if got := strings.Join(readStreams(t, inv), "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.args, got, c.want)
		}
	}
}

func numberedLines(n int) (lines []string) {
	for i := range n {
		lines = append(lines, fmt.Sprintf("%0999d\n", i))
	}
	return lines
}

func TestRoundRobin_fewerSlotsThanJobsLoseNothing(t *testing.T) {
	lines := numberedLines(1500)
	stdin := strings.Join(lines, "")
	streams := readStreams(t, newInvocation(t, stdin, "--pipe", "--round", "-j3", "-N1", "cat"))
	if got := slices.Sorted(strings.Lines(strings.Join(streams, ""))); !slices.Equal(got, lines) {
		t.Errorf("got %d lines, want the %d of the input", len(got), len(lines))
	}

	want := make([]string, 3)
	for i, line := range lines {
		want[i%3] += line
	}
	if got := readStreams(t, newInvocation(t, stdin, "--pipe", "--round", "-k", "-j3", "-N1", "cat")); !slices.Equal(got, want) {
		t.Error("with -k, the jobs did not get the blocks in rotation")
	}
}

func TestRoundRobin_endedJobsGetNoMoreBlocks(t *testing.T) {
	inv := newInvocation(t, strings.Join(numberedLines(1000), ""), "--pipe", "--round", "-k", "-j2", "-N1", "cat")
	var size int64
	for r, err := range inv.Records(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if r.N == 2 {
			size, _ = r.Stdin.WriteTo(io.Discard)
		}
		release(r)
	}
	if size < 900_000 {
		t.Errorf("the remaining job got %d of 1000000 bytes", size)
	}
}

func TestPipePart_dryRunLinesReadTheParts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "it's data")
	if err := os.WriteFile(file, []byte("x\nh\n1\n2\n3\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	inv := newInvocation(t, "", "--pipepart", "-j2", "--skip-first-line", "--header", ":", "-a", file, "xargs")
	inv.opts.showsInputCommand = true
	var script string
	for r := range inv.Records(t.Context()) {
		script += inv.dryRunLine(r, 1) + "\n"
	}
	got, err := exec.Command("sh", "-c", script).Output()
	if want := "h 1\nh 2\nh 3\n"; string(got) != want || err != nil {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}

func TestParse_refusesStreamOptions(t *testing.T) {
	for line, want := range map[string]string{
		"--pipe --round --retries 2 x":    "--retries is not supported",
		"--pipe --round --resume x":       "--resume",
		"--pipe --round -S h x":           "-S and --slf are not supported",
		"--pipe --round -N2 x ::: a":      "values after :::",
		"--round x":                       "add --pipe",
		"--pipe --shuf x":                 "--shuf is not supported",
		"--pipepart --csv -a f x":         "--csv is not supported",
		"--pipepart --rrs -a f x":         "--remove-rec-sep is not supported",
		"--files --dry-run x":             "--files is not supported",
		"--files --tmpdir /dev/null/no x": "--files cannot write to /dev/null/no",
	} {
		if _, err := Parse(strings.Fields("--plain " + line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
