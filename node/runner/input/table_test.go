package input

import (
	"encoding/csv"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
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

		// Quotes in tab-separated files
		"a\tb\n\"big\" one\t1\nx\t\"y\" or \"z\"\r\n":     `[a b] ["big" one|1] [x|"y" or "z"]`,
		"a\tb\n\"1\r\n\"\"2\"\"\"\t\"x\ty\"\n\"\"\t3\t\n": "[a b] [1\n\"2\"|x\ty] [|3|]",
		"a\tb\n\"big\t1\nx\t2\n":                          "[a b] line 2: the quote",
		"a\tb\n1\t\"\n2\t\"\n":                            "[a b] line 2: the quote",
		"a\tb\n1\t\"x":                                    "[a b] line 2: the quote",

		// Rows that are wider than the header, or repeat it
		"a,b\n1,2,,\n3\n":               "[a b] [1|2||] [3]",
		"a,b\n\nx,0,5\n":                `[a b] line 3 has 3 cells, but the header has 2: "x,0,5"`,
		"sep=,\na\nSmith, John\n":       "[a] line 3 has 2 cells",
		"a,b\n1,2\n\uFEFFa,b\n3,4\na,b": "[a b] [1|2] [3|4]",
		"a\na\n":                        "[a] [a]",
	} {
		table := &Table{List: List{Paths: []string{Stdin}, Stdin: strings.NewReader(in)}, HasHeader: true}
		table.CountNames = func(cells []string) int { return slices.Index(cells, "b") + 1 } // as for {b}
		got := "[]"
		err := table.Peek(t.Context(), func(first Row) bool {
			got = fmt.Sprint(first.Cells)
			return false
		})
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

func TestTable_separatorRefusesWideRowsUnlessItIsBlank(t *testing.T) {
	for separator, isRefused := range map[string]bool{",": true, " +": false} {
		text := strings.ReplaceAll("a b\n1 2 3\n", " ", separator[:1])
		table := &Table{List: List{Paths: []string{Stdin}, Stdin: strings.NewReader(text)}, Separator: regexp.MustCompile(separator), HasHeader: true}
		for _, err := range table.Records(t.Context()) {
			if (err != nil) != isRefused {
				t.Errorf("%q: got %v", separator, err)
			}
		}
	}
}

func TestTable_warnsOnlyOfALastRowOfTotals(t *testing.T) {
	for last, want := range map[string]bool{
		"Total,3": true, "TOTAL:,3\n,\n": true, ",Grand Total,3": true, "Gesamt,": true,
		"Total Recall,3": false, "total.txt,3": false, "sum,3": false, "b,total": false, "Total,1\nb,2": false,
	} {
		warned := false
		table := &Table{List: List{Paths: []string{Stdin}, Stdin: strings.NewReader("a,1\n" + last)}, Warn: func(string) { warned = true }}
		for _, err := range table.Records(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if warned != want {
			t.Errorf("%q: warned is %v, want %v", last, warned, want)
		}
	}
}

func TestTable_neverGuessesASeparator(t *testing.T) {
	const refused = "--colsep"
	evenRows := strings.Repeat("a;b\n", sampleRows)
	for text, want := range map[string]string{
		"ann,red;blue\n":          refused,
		"a\tx;y\n":                refused,
		"cat|dog\n":               refused,
		"a;b\nc":                  refused,
		"sep=,\nann,red;blue\n":   "ann",
		"ann,red;blue\nbob,red\n": "ann",
		"a;1,5\nb;2\n":            "a",
		"a,b\nc\n":                "a",
		"a\nb;c\n":                "a",
		"a,b|c\n":                 "a",
		"\"a;b\"\nc\n":            "a;b",
		"\"a|b\",c\nd\n":          "a|b",
		evenRows + "c\n":          "a",
	} {
		table := &Table{List: List{Paths: []string{Stdin}, Stdin: strings.NewReader(text)}}
		for r, err := range table.Records(t.Context()) {
			if err == nil && r.Fields[0] != want || err != nil && (want != refused || !strings.Contains(err.Error(), refused)) {
				t.Errorf("%q: got %q and %v, want %q", text, r.Fields, err, want)
			}
			break
		}
	}
}

// A seeded test writes tables whose cells contain the other separators, and streams them byte by byte.
func TestTable_readsItsCellsOrRefuses(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	cells := []string{"a", "b", "c", "1,5", "x;y", "p|q", "u\tv"}
	for range 2000 {
		rows := make([][]string, 1+rng.IntN(4))
		width := 2 + rng.IntN(2)
		for i := range rows {
			for range width {
				rows[i] = append(rows[i], cells[rng.IntN(len(cells))])
			}
		}

		var text strings.Builder
		w := csv.NewWriter(&text)
		w.Comma = rune(evenSeparators[rng.IntN(len(evenSeparators))])
		if err := w.WriteAll(rows); err != nil {
			t.Fatal(err)
		}

		table := &Table{List: List{Paths: []string{Stdin}, Stdin: iotest.OneByteReader(strings.NewReader(text.String()))}}
		for r, err := range table.Records(t.Context()) {
			if err == nil && !slices.Equal(r.Fields, rows[r.N-1]) || err != nil && !errors.Is(err, errSeveralFit) {
				t.Fatalf("%q: got %q and %v", &text, r.Fields, err)
			}
		}
	}
}
