package template

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"workmanager/node/run/input"
)

func TestReadColumns_refusesRowsAboveTheHeader(t *testing.T) {
	for _, tc := range []struct{ text, command, want string }{
		{"Samples,\n\nsample,size\na,1\n", "{sample}", "line 3"},
		{"Samples, March\nsample;size\na;1\n", "{Sample/}", "line 2"},
		{"# note\nid\tSample ID\n1\ta\n", "{Sample ID}", "line 2"},
		{"Sample\nsample,size\na,1\n", "{sample} {size}", "line 2"},
		{"name,verb\na,print\n", "{name} {print}", ""},
		{"a,1\nb,2\n", "{1} {print}", ""},
	} {
		path := filepath.Join(t.TempDir(), "table")
		if err := os.WriteFile(path, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := ReadColumns(t.Context(), &input.Table{List: input.List{Paths: []string{path}}}, false, []string{tc.command})
		if (err != nil) != (tc.want != "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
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
