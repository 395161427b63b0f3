package input

import (
	"fmt"
	"strings"
	"testing"
)

func TestTable_readsCSVAsSpreadsheetsSaveIt(t *testing.T) {
	for in, want := range map[string]string{
		"a,b\n1,2\n":                       "[a b] [1|2]",
		"\uFEFFa;b\r\n1,5;2,5\r\n;\r\n":    "[a b] [1,5|2,5]",
		"a,b\r1,2\r":                       "[a b] [1|2]",
		"sep=|\r\na,c|b\r\n1|2\r\n":        "[a,c b] [1|2]",
		"a\tb\n5\" disk\t2":                "[a b] [5\" disk|2]",
		"\"a;x\", b\n\"1\n\"\"1\"\"\",2\n": "[a;x b] [1\n\"1\"|2]",
		"\xff\xfea\x00\t\x00b\x00\n\x001\x00\t\x002\x00\n\x00": "[a b] [1|2]",
		"a\n1\n":          "[a] [1]",
		"a,b\n\"1,2\n":    "[a b] line 2",
		"PK\x03\x04rest,": "export a workbook as CSV",
	} {
		table := &Table{List: List{Paths: []string{Stdin}, Stdin: strings.NewReader(in)}, HasHeader: true}
		first, err := table.FirstRow(t.Context())
		got := fmt.Sprint(first)
		if err == nil {
			for r, readErr := range table.Records(t.Context()) {
				if err = readErr; err == nil {
					got += " [" + strings.Join(r.Fields, "|") + "]"
				}
			}
		}
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), strings.TrimPrefix(want, got+" ")) {
			t.Errorf("%q: got %q and %v, want %q", in, got, err, want)
		}
	}
}
