package template

import (
	"slices"
	"testing"

	"workmanager/node/runner/input"
)

func TestCommand_Paths(t *testing.T) {
	for _, tc := range []struct{ command, want []string }{
		{[]string{"cat", "{}.fq", "ref.fa"}, []string{"s.fq"}},
		{[]string{"tool", "--in={}.a", "-id/{}"}, []string{"--in=s.a", "s.a", "-id/s", "d/s"}},
		{[]string{"sh", "-c", "cat {}_1 <{}_2|sort > {}.out 2>{}.log"}, []string{"s_1", "s_2", ">s.out", ">s.log"}},
		{[]string{"sh", "-c", `wc "my {}.txt" "$(cat {}.list)"`}, []string{"s.list", "my s.txt", "s.txt"}},
	} {
		var got []string
		for _, p := range (Syntax{Markers: []string{Default}}).Parse(tc.command).Paths() {
			name := p.Expand(input.Record{Fields: []string{"s"}})
			if p.IsRedirection {
				name = ">" + name
			}
			got = append(got, name)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%q: got %q, want %q", tc.command, got, tc.want)
		}
	}
}

func TestCommand_DerivedPaths_combinesDirectoriesAndSpellings(t *testing.T) {
	for _, enter := range []string{"cd d/e;", "cd -- d/e &&", "cd -P d; pushd e\n", "(cd other); cd 'd/e';"} {
		for _, word := range []string{"{}.x", "--in={}.x", "-i{}.x", "{}.a,{}.x", "--in={}.{a,x}", `'open("{}.x")'`, "<{}.x"} {
			script := enter + " tool " + word
			paths := (Syntax{Markers: []string{Default}}).Parse([]string{"bash", "-c", script}).DerivedPaths()
			isInput := func(p Path) bool { return p.Expand(input.Record{Fields: []string{"s"}}) == "d/e/s.x" }
			if !slices.ContainsFunc(paths, isInput) {
				t.Errorf("%s: d/e/s.x is missing", script)
			}
		}
	}
}
