package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestApply_everyMutantFindsItsText(t *testing.T) {
	if _, err := apply(os.DirFS("../.."), mutants); err != nil {
		t.Fatal(err)
	}
}

// go test succeeds if its pattern selects nothing.
func TestPackages_haveTestsOfMutants(t *testing.T) {
	for _, dir := range packages {
		source, err := os.ReadFile(filepath.Join("../..", dir, "mutants_test.go"))
		if !strings.Contains(string(source), testSuffix+"(t *testing.T)") {
			t.Errorf("%s has no test whose name ends with %s: %v", dir, testSuffix, err)
		}
	}
}

func TestApply_needsTheTextExactlyOnce(t *testing.T) {
	const replacement = "comment\n\n@@ a.go\n=x\n-y\n+z\n"
	for text, want := range map[string]string{
		"a\nx\ny\nb\n":       "a\nx\nz\nb\n",
		"a\nx\n":             "",
		"ax\ny\n":            "",
		"a\nx\ny\nb\nx\ny\n": "",
	} {
		files, err := apply(fstest.MapFS{"a.go": {Data: []byte(text)}}, replacement)
		if (err != nil) != (want == "") || err == nil && files["a.go"] != want {
			t.Errorf("%q: got %q, %v; want %q", text, files["a.go"], err, want)
		}
	}
}
