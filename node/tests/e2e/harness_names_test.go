//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// subjects begin the names of the tests, so that -run Fleet selects all tests of the fleet.
var subjects = strings.Fields(`
	Node Pair Disk Blobs Browse Security Dashboard Worker ProgramJobs Sandbox Handlers Fleet Clients Django Celery
	Run Parallel Hosts Slurm Deploy Upgrade Doctor Bench Docs Screenshots Netsim Harness`)

func TestHarness_namesBeginWithASubject(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	below, err := filepath.Glob("*/*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, below...)
	declaration := regexp.MustCompile(`(?m)^func Test(\w+)\(t `)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range declaration.FindAllStringSubmatch(string(source), -1) {
			subject, _, ok := strings.Cut(match[1], "_")
			if !ok || !slices.Contains(subjects, subject) {
				t.Errorf("%s: Test%s: want TestSUBJECT_condition, with one of %v", file, match[1], subjects)
			}
		}
	}
}
