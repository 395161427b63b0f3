package template

import (
	"testing"

	"workmanager/node/runner/input"
)

func TestDroppedCell_onlyIfSecondShellSeesItUnquoted(t *testing.T) {
	script := func(text string) []string { return []string{"sh", "-c", text} }
	for _, tc := range []struct {
		words []string
		want  string
	}{
		{script(`ssh host trim {1} {2}`), "{1}"},
		{script(`cd a && eval trim "{1}" {2}`), "{1}"},
		{script(`ssh host "trim {2} {1} 3"`), "{1}"},
		{script("ssh host trim \\\n  {1} 3"), "{1}"},
		{script(`n=$(ssh host 'trim {1}')`), "{1}"},
		{script(`sudo bash -c "trim {1} 3"`), "{1}"},
		{[]string{"ssh", "host", "trim", "{1}", "3"}, "{1}"},
		{[]string{"ssh", "host", "trim {2} {1} 3"}, "{1}"},
		{[]string{"ssh", "host", "trim '{1}' {2}"}, ""},
		{[]string{"trim", "{1}"}, ""},
		{script(`trim {1} {2}`), ""},
		{script(`ssh host trim {2} -a{1} {1}{2}; trim {1}`), ""},
		{script(`ssh host trim "'{1}'" \"{1}\"`), ""},
		{script(`ssh host "trim {2} '{1}' \"a {1} b\""`), ""},
		{script(`ssh host trim $(lookup {1}) <<< {1} # {1}`), ""},
		{script(`./trim.sh -c {1}`), ""},
		{script(`sh -c 'trim "$1"' sh {1}`), ""},
	} {
		c := Syntax{Columns: new(Columns)}.Parse(tc.words)
		if got := c.DroppedCell(input.Record{Fields: []string{"", "x"}}); got != tc.want {
			t.Errorf("%q: got %q, want %q", tc.words, got, tc.want)
		}
	}
}
