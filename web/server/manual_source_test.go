package server_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
)

var (
	// sourcePath matches a path from the root of the repository, such as `sync/ack.go` or `node/runner`.
	sourcePath = regexp.MustCompile("`((?:ec2|jobs|node|scripts|sync|web)(?:/[\\w./*-]+)?)`")
	// sourceName matches a name and its file, such as `Store.Run` in `jobs/store/core_writer.go`.
	sourceName = regexp.MustCompile("`(?:(\\w+)\\.)?(\\w+)`\\s+in\\s+`([\\w/]+\\.go)`")
)

func readSource(t *testing.T, fromRoot string) string {
	t.Helper()
	text, err := os.ReadFile(jobstest.Path(fromRoot))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestManual_namesOnlyCodeThatExists(t *testing.T) {
	for _, page := range []string{"web/docs/design.md", "web/docs/go-client.md", ".github/CONTRIBUTING.md"} {
		text := readSource(t, page)
		for _, m := range sourcePath.FindAllStringSubmatch(text, -1) {
			if found, _ := filepath.Glob(jobstest.Path(m[1])); len(found) == 0 {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
		for _, m := range sourceName.FindAllStringSubmatch(text, -1) {
			receiver, name, file := m[1], m[2], m[3]
			declaration := `(?m)^(func (\(.*?\) )?|type |var |const |\t)` + name + `\b`
			if receiver != "" {
				declaration = `(?m)^func \(\w+ \*?` + receiver + `\) ` + name + `\b`
			}
			if !regexp.MustCompile(declaration).MatchString(readSource(t, file)) {
				t.Errorf("%s names %s, but that file does not declare it", page, m[0])
			}
		}
	}
}

func TestManual_namesOnlyGoExamplesThatExist(t *testing.T) {
	files, _ := filepath.Glob(jobstest.Path("web/client/example*_test.go"))
	var source strings.Builder
	for _, file := range files {
		source.Write(readFile(t, file))
	}
	page := readSource(t, "web/docs/go-client.md")
	for _, m := range regexp.MustCompile("`(Example\\w+)`").FindAllStringSubmatch(page, -1) {
		if !strings.Contains(source.String(), "\nfunc "+m[1]+"()") {
			t.Errorf("go-client.md names %s, which does not exist", m[1])
		}
	}
}
