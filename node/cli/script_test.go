package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/hooks"
)

var update = flag.Bool("update", false, "write what came out into the golden files of the scripts")

func TestMain(m *testing.M) {
	if name := filepath.Base(os.Args[0]); name != "workmanager" && name != "terminal" { // else this is a program that a test runs
		os.Setenv("AWS_EC2_METADATA_DISABLED", "true") // on an instance, too, no test asks there
		os.Setenv("GORACE", "atexit_sleep_ms=0")       // a program built with -race would sleep for a second at its end
		os.Setenv("XDG_STATE_HOME", os.DevNull)        // the private runs of whoever runs the tests would change hints
		flag.Parse()
		if parallel := flag.Lookup("test.parallel").Value; parallel.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
			_ = parallel.Set(strconv.Itoa(2 * runtime.GOMAXPROCS(0))) // the scripts mostly wait
		}
	}
	testscript.Main(m, map[string]func(){"workmanager": func() {
		*hooks.DrainTimeout = time.Minute // on a busy machine, a shutdown may take longer than a node allows
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		context.AfterFunc(ctx, stop)
		os.Exit(Main(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr))
	}, "terminal": terminal})
}

// TestScript runs testdata/script/*.txtar against real processes. Beside the
// usual ones there are these commands:
//
//	exits CODE PROGRAM ARG...  runs a program that must exit with the code
//	ready                      waits until a node answers at $WORKMANAGER_NODE
//	keep NAME                  makes the last stdout the variable NAME
//	json FILE [PATH...]        FILE is one JSON document that has these fields
//	jsonl FILE COUNT [PATH...] FILE is that many, one a line
//	help COMMAND...            prints the help of a command, in this process
//	await FILE TEXT            waits until the file holds the text
//	untilok PROGRAM ARG...     runs a program until it exits with 0
//	untilnot PROGRAM ARG...    runs a program until it does not
//
// The program terminal runs another one on a terminal of its own.
//
// $WORKMANAGER_NODE is an address of the script's own where nobody listens yet,
// $OPEN the same one as other machines see it, and $DEAD another where nobody ever
// will. The condition [race] skips what is slow there or has no concurrency.
func TestScript(t *testing.T) {
	runScripts(t, "testdata/script")
}

func TestScript_long(t *testing.T) {
	tier.Long(t)
	runScripts(t, "testdata/script/long")
}

func runScripts(t *testing.T, dir string) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir:                 dir,
		UpdateScripts:       *update,
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup: func(e *testscript.Env) error {
			for _, name := range []string{"WORKMANAGER_NODE", "DEAD"} {
				e.Setenv(name, jobstest.ReserveAddr(e.T().(testing.TB)))
			}
			e.Setenv("OPEN", strings.Replace(e.Getenv("WORKMANAGER_NODE"), "127.0.0.1", "0.0.0.0", 1))
			e.Setenv("WORKMANAGER_GOSSIP", "127.0.0.1:0")       // at the default port, a developer's node could join
			e.Setenv("HOME", filepath.Join(e.WorkDir, ".home")) // only root can create the default, /no-home
			for _, name := range []string{"AWS_EC2_METADATA_DISABLED", "GORACE"} {
				e.Setenv(name, os.Getenv(name))
			}
			e.Setenv("VALUE5", "5ab743e5b9704b2ae1584c7b768aba17d98388c1cb56b7c7240a0636157e21251ecb636baff93da58db7ea849c1f8717649a6963162ee8fe66fc9b391a2aa94c")
			return nil
		},
		Condition: func(cond string) (bool, error) {
			if cond != "race" {
				return false, fmt.Errorf("unknown condition %s", cond)
			}
			return jobstest.IsRace(), nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"help": func(ts *testscript.TestScript, _ bool, args []string) {
				if code := Main(context.Background(), slices.Concat([]string{"workmanager"}, args, []string{"--help"}), nil, ts.Stdout(), ts.Stderr()); code != term.ExitDone {
					ts.Fatalf("exit code %d", code)
				}
			},
			"exits": exits,
			"ready": func(ts *testscript.TestScript, _ bool, _ []string) {
				poll(ts, func() error {
					resp, err := http.Get("http://" + ts.Getenv("WORKMANAGER_NODE") + "/readyz")
					if err != nil {
						return err
					}
					defer resp.Body.Close()
					if resp.StatusCode != http.StatusOK {
						return errors.New(resp.Status)
					}
					return nil
				})
			},
			"untilok": func(ts *testscript.TestScript, _ bool, args []string) {
				poll(ts, func() error { return ts.Exec(args[0], args[1:]...) })
			},
			"untilnot": func(ts *testscript.TestScript, _ bool, args []string) {
				poll(ts, func() error {
					if err := ts.Exec(args[0], args[1:]...); err == nil {
						return errors.New("it exits with 0")
					}
					return nil
				})
			},
			"keep": func(ts *testscript.TestScript, _ bool, args []string) {
				ts.Setenv(args[0], strings.TrimSpace(ts.ReadFile("stdout")))
			},
			"json": func(ts *testscript.TestScript, _ bool, args []string) {
				checkJSON(ts, ts.ReadFile(args[0]), args[1:])
			},
			"jsonl": func(ts *testscript.TestScript, _ bool, args []string) {
				lines := strings.Split(strings.TrimSpace(ts.ReadFile(args[0])), "\n")
				if strconv.Itoa(len(lines)) != args[1] {
					ts.Fatalf("%d lines, want %s", len(lines), args[1])
				}
				for _, line := range lines {
					checkJSON(ts, line, args[2:])
				}
			},
			"await": func(ts *testscript.TestScript, _ bool, args []string) {
				poll(ts, func() error {
					b, err := os.ReadFile(ts.MkAbs(args[0]))
					if err == nil && !strings.Contains(string(b), args[1]) {
						err = fmt.Errorf("%s holds %q, not %q", args[0], b, args[1])
					}
					return err
				})
			},
		},
	})
}

func exits(ts *testscript.TestScript, _ bool, args []string) {
	err := ts.Exec(args[1], args[2:]...)
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if want := args[0]; strconv.Itoa(got) != want {
		ts.Fatalf("%s exited with %d, want %s", strings.Join(args[1:], " "), got, want)
	}
}

// poll tries f until it returns nil, for at most 90 s.
func poll(ts *testscript.TestScript, f func() error) {
	var err error
	ok := jobstest.Poll(90*time.Second, func() bool {
		err = f()
		return err == nil
	})
	if !ok {
		ts.Fatalf("not within 90 s: %v", err)
	}
}

// checkJSON holds that text is JSON and that every path, such as jobs.0.id,
// leads somewhere in it. PATH=TEXT also says what is there.
func checkJSON(ts *testscript.TestScript, text string, paths []string) {
	var doc any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&doc); err != nil {
		ts.Fatalf("no JSON: %v\n%s", err, text)
	}
	if d.More() {
		ts.Fatalf("more than one document:\n%s", text)
	}
	for _, path := range paths {
		path, want, hasWant := strings.Cut(path, "=")
		at := doc
		for name := range strings.SplitSeq(path, ".") {
			var ok bool
			switch here := at.(type) {
			case map[string]any:
				at, ok = here[name]
			case []any:
				i, err := strconv.Atoi(name)
				if ok = err == nil && i < len(here); ok {
					at = here[i]
				}
			}
			if !ok {
				ts.Fatalf("no %s in\n%s", path, text)
			}
		}
		if got := fmt.Sprint(at); hasWant && got != want {
			ts.Fatalf("%s is %q, want %q", path, got, want)
		}
	}
}
