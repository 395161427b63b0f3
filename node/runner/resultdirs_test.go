package runner_test

import (
	"io"
	"os"
	"testing"

	. "workmanager/node/runner"
)

func TestRun_createsTheDirectoriesOfResults(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "the program writes its own results", func(t *testing.T) {
		cfg := Config{Inputs: abc, Out: "o/p/{}", Return: []string{"r/x{}", "s/*/{}", "{}.d/"}}
		m.run(t, 0, cfg, "sh", "-c", "cp {} o/p/{} && cp {} r/x{} && mkdir s/{} {}.d && cp {} s/{} && cp {} {}.d")
		expectFile(t, "o/p/b", "b\n")
		if Exists("r/x") || Exists("s/*") {
			t.Error("created more than the directories before the placeholder or wildcard")
		}
	})
	m.test(t, "a dry run and a refused run create nothing", func(t *testing.T) {
		cfg := m.configure(Config{Inputs: abc, Out: "o/{}", Return: []string{"r/{}"}}, "true")
		if err := DryRun(t.Context(), cfg, io.Discard); err != nil || Exists("o") || Exists("r") {
			t.Errorf("a dry run created a directory, or failed with %v", err)
		}
		if err := os.Remove("c"); err != nil {
			t.Fatal(err)
		}
		if _, err := Run(t.Context(), cfg); err == nil || Exists("o") || Exists("r") {
			t.Errorf("a refused run created a directory, or ended with %v", err)
		}
	})
	m.test(t, "lines may go to another directory", func(t *testing.T) {
		m.run(t, 1, Config{Inputs: lines("1", "../2"), Out: "../results/{}.txt"}, "cat")
		m.expect(t, "", "outside ../results/")
		expectFile(t, "../results/1.txt", "1\n")
	})
}
