package template

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"

	"workmanager/node/runner/input"
)

// readTable returns the rows of a table for a command, or the error.
func readTable(t *testing.T, table *input.Table, command string) (rows string) {
	if _, err := ReadColumns(t.Context(), table, false, []string{command}); err != nil {
		return err.Error()
	}
	for r, err := range table.Records(t.Context()) {
		if err != nil {
			return err.Error()
		}
		rows += fmt.Sprint(r.Fields)
	}
	return rows
}

func writeTable(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "table")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadColumns_skipsAnyTitleAboveAnyTable(t *testing.T) {
	titles := []string{"", "Samples\n", "Samples,\n\n", "Samples, March; all\nby Ann\n;\n", "\uFEFFThe 5\" \"disks\n", "\"open\n", strings.Repeat("# note\n", input.MaxTitleLines)}
	for _, title := range titles {
		for _, separator := range []string{",", ";", "\t", "|"} {
			for _, newline := range []string{"\n", "\r\n", "\r"} {
				text := strings.NewReplacer("_", separator, "\n", newline).Replace(title + "\"sample\"_\"read count\"\n\"a\"_1\nb_2\n")
				file := &input.Table{List: input.List{Paths: []string{writeTable(t, text)}}}
				stream := &input.Table{List: input.List{Paths: []string{input.Stdin}, Stdin: strings.NewReader(text)}}
				for _, table := range []*input.Table{file, stream} {
					if got := readTable(t, table, "{Sample/} {read count}"); got != "[a 1][b 2]" {
						t.Errorf("%.80q from %s: got %s", text, table.Paths[0], got)
					}
				}
			}
		}
	}
}

func TestReadColumns_choosesTheHeader(t *testing.T) {
	for _, tc := range []struct{ text, second, command, want string }{
		{"Sample\nsample,size\na,1\n", "", "{sample} {size}", "[a 1]"},
		{"Sample,\nsample,size\na,1\n", "", "{sample}", "[a 1]"},
		{"name,verb\na,print\n", "", "{name} {print}", "[a print]"},
		{"name\nname\n", "", "{name}", "[name]"},
		{"a,1\nb,2\n", "", "{1} {print}", "[a 1][b 2]"},
		{"Title\nname,size\na,1\n", "", "{name} {sise}", "line 2 looks like the header, but has no column {sise}"},
		{"Title\n\nname,size\na,1,2\n", "", "{name}", "line 4 has 3 cells"},
		{"May\nname,size\na,1\n", "June\n\nname,size\nb,2\n", "{name}", "[a 1][b 2]"},
		{"May\nname,size\na,1\n", "size,name\n2,b\n", "{name}", "header"},
	} {
		for _, separator := range []*regexp.Regexp{nil, regexp.MustCompile(",")} {
			table := &input.Table{List: input.List{Paths: []string{writeTable(t, tc.text)}}, Separator: separator}
			if tc.second != "" {
				table.Paths = append(table.Paths, writeTable(t, tc.second))
			}
			got := readTable(t, table, tc.command)
			isError := strings.HasPrefix(got, "read the table")
			if got != tc.want && !(isError && strings.Contains(got, tc.want)) {
				t.Errorf("%+v with the separator %v: got %s", tc, separator, got)
			}
		}
	}
}

func TestReadColumns_nameDecidesTheSeparator(t *testing.T) {
	for _, tc := range []struct{ text, command, want string }{
		{"name;Preis, EUR\na;1,5\n", "{name}", "[a 1,5]"},
		{"name;Preis, EUR\na;1,5\n", "{Preis, EUR}", "[a 1,5]"},
		{"Preise\nname;Preis, EUR, netto\na;1,5\n", "{name}", "[a 1,5]"},
		{"name,tags;more\na,x;y\n", "{name}", "[a x;y]"},
		{"name|size\na|1\n", "{size}", "[a 1]"},
		{"pet\ncat|dog\n", "{pet}", "[cat|dog]"},
	} {
		if got := readTable(t, &input.Table{List: input.List{Paths: []string{writeTable(t, tc.text)}}}, tc.command); got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

func TestReadColumns_readsAheadInAStreamOnlyForAMissingName(t *testing.T) {
	errWaited := errors.New("waited for the second row")
	for command, want := range map[string]error{"{a}": nil, "{1} {print}": nil, "{}": nil, "{sample}": errWaited} {
		stream := io.MultiReader(strings.NewReader("a,b\n"), iotest.ErrReader(errWaited))
		table := &input.Table{List: input.List{Paths: []string{input.Stdin}, Stdin: stream}}
		if _, err := ReadColumns(t.Context(), table, false, []string{command}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", command, err, want)
		}
	}
}

func TestColumns_ambiguousName(t *testing.T) {
	c := &Columns{FirstRow: []string{"id", "name", "id"}, HasHeader: true}
	for word, want := range map[string]string{"{name} {ID.}": "{ID.}", "{name} {1} {9}": ""} {
		if got := c.Ambiguous([]string{word}); got != want {
			t.Errorf("%s: got %q, want %q", word, got, want)
		}
	}
}

func TestColumns_regularExpressions(t *testing.T) {
	c := &Columns{FirstRow: []string{"id", "size"}, HasHeader: true}
	for _, tc := range []struct{ word, repetition, unknown string }{
		{word: `{id} [0-9]{2}`, repetition: "{2}"},
		{word: `(ab){2} {id}`, repetition: "{2}"},
		{word: `{id} \d{4}`, repetition: "{4}"},
		{word: `{1} [0-9]{2}`},
		{word: `{id} [0-9]{2,2} {2} {id}.{2} [a]{size}`},
		{word: `{id} \p{L} \P{Lu} \x{e9}`},
		{word: `{id} p{L}`, unknown: "{L}"},
		{word: `{id}\t{sise}`, unknown: "{sise}"},
	} {
		words := []string{tc.word}
		if repetition, unknown := c.Repetition(words), c.Unknown(words); repetition != tc.repetition || unknown != tc.unknown {
			t.Errorf("%+v: got %q and %q", tc, repetition, unknown)
		}
	}
}
