package template

import (
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"workmanager/node/runner/input"
)

// preambles have quotes or parentheses that do not pair up.
var preambles = []string{
	"", "# the sample's reads\n", "true # 1) 5\" disks\n", `: it\'s "a\"b";`, `: "it's" '"';`, `: "$(echo "it's")";`, ": `echo \"it's\"`;",
	": <<E\nit's\nE\n", ": <<'A' <<-B\n\"\nA\n\t'\n\tB\n", `: ${x:-"it's"};`, `case a in a) :;; esac;`, ": $((1 << 2))\n",
}

func TestSimpleCommands_matchShell(t *testing.T) {
	parts := []string{"a", "é", `\ `, `\'`, `\"`, `\\`, `\#`, `\>`, `''`, `'b "#\'`, `"c 'd"`, `"\"\\\$\e"`, `"; >"`, "x#", "y\\\n", "'\n'", "=-"}
	rng := rand.New(rand.NewPCG(1, 2))
	var script strings.Builder
	for range 200 {
		script.WriteString(preambles[rng.IntN(len(preambles))] + "printf '[%s]'")
		for range 3 {
			script.WriteString([]string{" ", "\t", " \\\n"}[rng.IntN(3)])
			for range 1 + rng.IntN(3) {
				script.WriteString(parts[rng.IntN(len(parts))])
			}
		}
		script.WriteString("\n")
	}
	want, err := exec.Command("sh", "-c", script.String()).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, want)
	}
	var got strings.Builder
	for _, words := range SimpleCommands(script.String()) {
		if words[0].Text != "printf" {
			continue
		}
		for _, w := range words[2:] {
			got.WriteString("[" + w.Text + "]")
		}
	}
	if got.String() != string(want) {
		t.Errorf("got  %q\nwant %q", got.String(), want)
	}
}

func TestScanner_findsWordsAfterAnyPreamble(t *testing.T) {
	for _, preamble := range preambles {
		for _, command := range []string{
			"cat %", "cat <%", `x="$(cat %)"`, "x=`cat %`", "sh <<E\ncat %\nE", "((cat %) | wc)", "diff <(sort %) b", "echo ${x:-$(cat %)}",
			`x="$(case a in a) cat %;; esac)"`, "x=\"$(case a in\n a) cat %;;\nesac)\"",
		} {
			script := preamble + strings.Replace(command, "%", `"my "{/}_R*.fq`, 1)
			c := parse([]string{"bash", "-c", ": {#};" + script}, Default)
			isPath := func(p Path) bool { return p.IsGlob && p.Expand(input.Record{Fields: []string{"d/s"}}) == "my s_R*.fq" }
			if !slices.ContainsFunc(c.Paths(), isPath) {
				t.Errorf("%q: Paths lacks the word", script)
			}
			want := Word{Text: "my \x00_R*.fq", IsInScript: true, IsGlob: true}
			if !slices.Contains(slices.Concat(c.SimpleCommands()...), want) {
				t.Errorf("%q: SimpleCommands lacks the word", script)
			}
		}
	}
}
