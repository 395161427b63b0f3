package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLongTests(t *testing.T) {
	const (
		header = "package p\n"
		tier   = header + `import "` + tierPath + `"` + "\n"
		quick  = "func TestQuick() {}\n"
	)
	for _, c := range []struct {
		name      string
		files     map[string]string
		isSoak    bool
		want, err string
	}{
		{name: "direct", want: "FuzzB TestA", files: map[string]string{
			"a_test.go": tier + quick + "func TestA() { tier.Long(t) }\nfunc FuzzB() { tier.Of(1, 2) }"}},
		{name: "through helpers in another file", want: "TestA", files: map[string]string{
			"a_test.go": header + quick + "func TestA() { setup() }",
			"b_test.go": tier + "func setup() { x.fill(); setup() }\nfunc (*T) fill() { tier.Of(1, 2) }"}},
		{name: "through a table", want: "TestA", files: map[string]string{
			"a_test.go": tier + quick + "var cases = []func(){func() { tier.IsLong() }}\nfunc TestA() { run(cases) }"}},
		{name: "through an interface", want: "TestA", files: map[string]string{
			"a_test.go": tier + quick + "func (*T) Read() { tier.Of(1, 2) }\nfunc TestA() { io.ReadAll(&T{}) }"}},
		{name: "TestMain affects every test", want: "TestQuick", files: map[string]string{
			"a_test.go": tier + quick + "func TestMain() { tier.IsLong() }"}},
		{name: "differs only at soak size", want: "TestB", files: map[string]string{
			"a_test.go": tier + "func TestA() { tier.Repeats(1, 2) }\nfunc TestB() { tier.Repeats(tier.Of(1, 2), 3) }"}},
		{name: "at soak size", isSoak: true, want: "TestA", files: map[string]string{
			"a_test.go": tier + quick + "func TestA() { tier.Soak(t) }"}},
		{name: "a variable named tier", files: map[string]string{
			"a_test.go": header + "func TestA() { tier := 1 }"}},
		{name: "imported outside tests", err: "a.go: import package tier only in test files", files: map[string]string{
			"a.go": tier}},
		{name: "renamed import", err: "without renaming", files: map[string]string{
			"a_test.go": header + `import x "` + tierPath + `"`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, text := range c.files {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			tests, err := longTests(dir, c.isSoak)
			if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Fatalf("error %v, want %q", err, c.err)
			}
			if got := strings.Join(tests, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
