package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"workmanager/jobs/jobstest/tier"
)

func TestRun_findsASystemCallThatThePlatformLacks(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{
		"go.mod":     {Data: []byte("module m\n\ngo 1.27\n")},
		"main.go":    {Data: []byte(`package main; import "m/lib"; func main() { lib.F() }`)},
		"lib/lib.go": {Data: []byte(`package lib; import "syscall"; func F() { syscall.Dup2(1, 2) }`)},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := run("linux", "amd64"); err != nil {
		t.Errorf("amd64: %v", err)
	}
	if err := run("linux", "arm64"); err == nil || !strings.Contains(err.Error(), "undefined: syscall.Dup2") {
		t.Errorf("arm64: got %v, want undefined: syscall.Dup2", err)
	}
}

func TestRun_checksTheTestsOfEveryPackage(t *testing.T) {
	tier.Slow(t)
	for _, name := range []string{"lib", "lib_test"} {
		t.Chdir(t.TempDir())
		err := os.CopyFS(".", fstest.MapFS{
			"go.mod":          {Data: []byte("module m\n\ngo 1.27\n")},
			"main.go":         {Data: []byte(`package main; func main() {}`)},
			"lib/lib.go":      {Data: []byte(`package lib`)},
			"lib/lib_test.go": {Data: []byte(`package ` + name + `; import "syscall"; func f() { syscall.Gettid() }`)},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := run("darwin", "arm64"); err == nil || !strings.Contains(err.Error(), "undefined: syscall.Gettid") {
			t.Errorf("package %s: got %v, want undefined: syscall.Gettid", name, err)
		}
	}
}
