package shellwords

import (
	"slices"
	"testing"
)

func TestSplit(t *testing.T) {
	for _, test := range []struct {
		dialect Dialect
		text    string
		want    []string
		isError bool
	}{
		{Shell, " \n", nil, false},
		{Shell, "-c 32\t-t \\\n 2:00:00\n", []string{"-c", "32", "-t", "2:00:00"}, false},
		{Shell, `-J 'a "b" \' -C a&b|c`, []string{"-J", `a "b" \`, "-C", "a&b|c"}, false},
		{Shell, `--comment="it's \"\x" ''`, []string{`--comment=it's "\x`, ""}, false},
		{Shell, `-w n[1-3] a\ b $HOME é #x`, []string{"-w", "n[1-3]", "a b", "$HOME", "é", "#x"}, false},
		{Shell, `a 'b c`, []string{"a", "b c"}, true},
		{Config, "-k # it's on\r\n-I a#b '#' #", []string{"-k", "-I", "a#b", "#"}, false},
		{Config, `"\x" '\x' \x`, []string{"x", `\x`, "x"}, false},
	} {
		got, err := test.dialect.Split(test.text)
		if !slices.Equal(got, test.want) || (err != nil) != test.isError {
			t.Errorf("Dialect(%d).Split(%q) = %q, %v; want %q", test.dialect, test.text, got, err, test.want)
		}
	}
}
