package main

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestApply_everyMutantFindsItsText(t *testing.T) {
	if _, err := apply(os.DirFS("../.."), mutants); err != nil {
		t.Fatal(err)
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
