package runner

import (
	"os"
	"slices"
	"strings"
	"testing"

	"workmanager/node/runner/journal"
)

func mustSetUp(t *testing.T, cfg Config, command ...string) *setup {
	t.Helper()
	cfg.Command = command
	s, err := newSetup(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *setup) changesFrom(was map[string]string) []string {
	return (&changeFinder{version: s.version, ledger: new(ledger)}).changedFrom(was)
}

func TestChangesFrom_namedFiles(t *testing.T) {
	for _, tc := range []struct {
		command    []string
		cfg        Config
		file, want string
	}{
		{command: []string{"cat", "ref", "{}"}, file: "ref", want: "ref"},
		{command: []string{"cat", "--db=ref", "{}"}, file: "ref", want: "ref"},
		{command: []string{"cat", "-xref"}, file: "ref", want: "ref"},
		{command: []string{"cat", "--in={},ref"}, file: "ref", want: "ref"},
		{command: []string{"cat", `open("ref")`}, file: "ref", want: "ref"},
		{command: sh(`cat {}<ref`), file: "ref", want: "ref"},
		{command: sh(`grep '>' ref; grep \> ref 2>&1`), file: "ref", want: "ref"},
		{command: sh(`echo "$(cat ref)"`), file: "ref", want: "ref"},
		{command: sh(`cat --db="my ref"`), file: "my ref", want: "my ref"},
		{command: sh(`cat my\ ref`), file: "my ref", want: "my ref"},
		{command: sh(`cd d && cat x.fa`), file: "d/x.fa", want: "x.fa"},
		{command: sh(`cat d/*.fa`), file: "d/x.fa", want: "d/*.fa"},
		{command: sh(`cat $SSH_DIR/x.fa`), file: "d/x.fa", want: `"$SSH_DIR/x.fa"`},
		{command: sh(`cat absent`), file: "absent", want: "absent"},

		{command: sh(`cat "my ref"`), file: "ref"},
		{command: sh(`cat ref{} # ref`), file: "ref"},
		{command: sh(`cat {} >>ref; wc ./ref`), file: "ref"},
		{command: sh(`cat {} 2> "ref"`), file: "ref"},
		{command: sh(`find d -name 'd/*.fa'; echo $((2 * 3))`), file: "d/x.fa"},
		{command: sh(`cat ref`), cfg: Config{With: []string{"."}}, file: "ref"},
		{command: sh(`cat ref`), cfg: Config{Needs: []string{"r*"}}, file: "ref"},
	} {
		t.Chdir(t.TempDir())
		t.Setenv("SSH_DIR", "d")
		for _, name := range []string{"ref", "my ref", "d/x.fa"} {
			writeFile(t, name, "old")
		}
		was := mustSetUp(t, tc.cfg, tc.command...).version.fingerprints
		writeFile(t, tc.file, "new")
		if got := mustSetUp(t, tc.cfg, tc.command...).changesFrom(was); strings.Join(got, ",") != tc.want {
			t.Errorf("%q: got %q, want %q", tc.command, got, tc.want)
		}
	}
}

func TestChangesFrom_wrappedProgram(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	for _, tc := range []struct {
		command []string
		want    string
	}{
		{[]string{"nice", "-n", "5", "tool", "{}"}, "tool"},
		{[]string{"env", "A=1", "nohup", "tool"}, "tool"},
		{sh("ls {} | timeout 5 xargs -n 1 tool"), "tool"},
		{sh("if A=1 tool; then :; fi"), "tool"},
		{[]string{"nice", "echo", "tool"}, ""},
		{sh("cd tool"), ""},
	} {
		writeFile(t, bin+"/tool", "old")
		if err := os.Chmod(bin+"/tool", 0o755); err != nil {
			t.Fatal(err)
		}
		old := mustSetUp(t, Config{}, tc.command...)
		writeFile(t, bin+"/tool", "new")
		inv := mustSetUp(t, Config{}, tc.command...)
		if got := inv.changesFrom(old.version.fingerprints); strings.Join(got, ",") != tc.want {
			t.Errorf("%q: got %q, want %q", tc.command, got, tc.want)
		}
		if got := inv.changesFrom(old.version.programs); len(got) > 0 {
			t.Errorf("%q: got %q after an upgrade, want no change", tc.command, got)
		}
	}
}

func TestChangesFrom_variableOfScriptBetweenApostrophes(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "step", "#!/bin/sh\necho $SEED\n")
	command := sh("# the sample's reads\n./step {} | sed 's/a/b/'")
	t.Setenv("SEED", "1")
	old := mustSetUp(t, Config{}, command...)
	t.Setenv("SEED", "2")
	inv := mustSetUp(t, Config{}, command...)
	if got := inv.changesFrom(old.version.fingerprints); strings.Join(got, ",") != "$SEED" {
		t.Errorf("got %q, want $SEED", got)
	}
	released := old.version.fingerprints
	delete(released, "$SEED")
	delete(released, lexerEntry)
	if got := inv.changesFrom(released); len(got) > 0 {
		t.Errorf("got %q after an upgrade, want no change", got)
	}
}

func TestChangesFrom_otherDirectoryAndRelease(t *testing.T) {
	t.Setenv("SEED", "1")
	setUp := func(cfg Config) *setup {
		t.Chdir(t.TempDir())
		writeFile(t, "ref", "same")
		return mustSetUp(t, cfg, sh("cat ref $SEED")...)
	}
	first, second := setUp(Config{Key: "k"}), setUp(Config{})
	released := map[string]string{"sh": second.version.programs["sh"], "cat": second.version.programs["cat"], "$": "$", "$SEED": journal.Identity(second.dir.Path, "SEED", "1")[:16]}
	for _, was := range []map[string]string{first.version.fingerprints, released} {
		t.Setenv("SEED", "1")
		if got := second.changesFrom(was); len(got) > 0 {
			t.Errorf("%v: got %q", was, got)
		}
		t.Setenv("SEED", "2")
		if got := second.changesFrom(was); !slices.Equal(got, []string{"$SEED"}) {
			t.Errorf("%v: got %q", was, got)
		}
	}
}

func sh(script string) []string { return []string{"sh", "-c", script} }
