// Command testlog summarizes `go test -json`: one line per package, the output of each failed test,
// and the slowest tests. Skipped tests are listed with their reasons, except for those that another
// tier runs. A recap of the failed tests and their messages comes last. The two lists are appended
// to the files SKIPS and RECAP, if given.
//
//	go test -json ./... | go run ./scripts/testlog [-slow DURATION] [SKIPS [RECAP]]
//
// With -slow, the list of skipped tests also warns of each package that has taken longer.
//
// The exit code is 1 if anything failed or no package finished. With WORKMANAGER_E2E_SKIP=fail, a
// skip is a failure too, unless its reason begins with one of these:
//
//	tier:          another tier runs the test
//	measurement:   the test measures or takes pictures, on request
//	unsupported:   the CPU, the kernel or the kind of machine rules the test out
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// event is a record of `go doc cmd/test2json`.
type event struct {
	Action, Package, Test, Output string
	ImportPath                    string // set only in build events
	Elapsed                       float64
}

type options struct {
	isStrict bool          // a test that is skipped without an accepted reason has failed
	slow     time.Duration // a package that takes longer gets a warning; 0 means no limit
}

const numSlowest = 15

func main() {
	opts := options{isStrict: os.Getenv("WORKMANAGER_E2E_SKIP") == "fail"}
	flag.DurationVar(&opts.slow, "slow", 0, "warn of a package that takes longer")
	flag.Parse()
	if flag.NArg() > 2 {
		fmt.Fprintln(os.Stderr, "usage: go test -json … | testlog [-slow DURATION] [SKIPS [RECAP]]")
		os.Exit(2)
	}

	lists := []*os.File{os.Stdout, os.Stdout}
	for i, name := range flag.Args() {
		var err error
		if lists[i], err = os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o666); err != nil {
			fmt.Fprintln(os.Stderr, "testlog:", err)
			os.Exit(2)
		}
	}

	if !summarize(os.Stdin, os.Stdout, lists[0], lists[1], opts) {
		os.Exit(1)
	}
}

// summarize reports whether at least one package finished and nothing failed.
func summarize(events io.Reader, out, skips, failures io.Writer, opts options) (ok bool) {
	output := map[string][]string{} // by package and test, until the test ends
	times := timings{}
	var failed recap
	finished := false

	in := bufio.NewReader(events)
	for {
		line, err := in.ReadString('\n')
		if line == "" && err != nil {
			break
		}

		var e event
		if json.Unmarshal([]byte(line), &e) != nil { // not JSON: a message of the go command itself
			fmt.Fprint(out, line)
			continue
		}

		name := e.Package + " " + e.Test
		switch e.Action {
		case "output", "build-output":
			if e.Action == "build-output" || e.Test == "" && !isRedundant(e.Output) {
				fmt.Fprint(out, e.Output)
			} else if e.Test != "" && !strings.HasPrefix(e.Output, "=== ") {
				output[name] = append(output[name], e.Output)
			}
		case "build-fail":
			failed.add("build of "+e.ImportPath, nil)
		case "fail":
			fmt.Fprint(out, strings.Join(output[name], ""))
			if e.Test == "" { // after a timeout or a crash, some tests have no final event
				for _, test := range slices.Sorted(maps.Keys(output)) {
					if strings.HasPrefix(test, name) {
						fmt.Fprintf(out, "--- unfinished: %s\n%s", test, strings.Join(output[test], ""))
						failed.add(test+" (unfinished)", output[test])
						delete(output, test)
					}
				}
			}
			failed.add(strings.TrimSpace(name), output[name])
		case "skip":
			why := skipReason(output[name])
			class, _, _ := strings.Cut(why, ":")
			switch {
			case e.Test == "", class == "tier", isFuzzInput(e.Test):
			case opts.isStrict && class != "measurement" && class != "unsupported":
				failed.add(name+" (skipped)", output[name])
				fmt.Fprintf(out, "MISSING: %s: %s\n", name, why)
			default:
				fmt.Fprintf(skips, "SKIPPED: %s: %s\n", name, why)
			}
		}

		if e.Action == "pass" || e.Action == "fail" || e.Action == "skip" {
			delete(output, name)
			if e.Test == "" {
				finished = true
				if opts.slow > 0 && e.Elapsed > opts.slow.Seconds() {
					fmt.Fprintf(skips, "WARNING: %s took %.0f s, more than %v; move tests to the long tier\n", e.Package, e.Elapsed, opts.slow)
				}
			} else {
				times[name] = e.Elapsed
			}
		}
	}

	times.print(out)
	failed.print(failures)
	return finished && len(failed) == 0
}

// timings holds the seconds that each test and subtest took, by package and name.
type timings map[string]float64

// print lists the slowest tests. A test's own time excludes its parallel
// subtests, so a subtest is listed if it took longer than its parent.
func (t timings) print(out io.Writer) {
	var names []string
	for name, seconds := range t {
		pkg, test, _ := strings.Cut(name, " ")
		parent, _, isSubtest := strings.Cut(test, "/")
		if seconds >= 1 && (!isSubtest || seconds > t[pkg+" "+parent]) {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(t[b], t[a]), cmp.Compare(a, b)) })
	for _, name := range names[:min(numSlowest, len(names))] {
		fmt.Fprintf(out, "\t%6.1f s  %s\n", t[name], name)
	}
}

// isRedundant reports whether a package's line adds nothing to its summary line.
func isRedundant(line string) bool {
	return line == "PASS\n" || line == "FAIL\n" || strings.Contains(line, "[no test files]")
}

// isFuzzInput reports whether a test is one input of a fuzzer, which skips those it cannot use.
func isFuzzInput(test string) bool {
	return strings.HasPrefix(test, "Fuzz") && strings.Contains(test, "/")
}

// message matches the first line of what a test logs.
var message = regexp.MustCompile(`^ {4}(\w+\.go):\d+: (.*)`)

// skipReason returns the last message that a skipped test logged.
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		match := message.FindStringSubmatch(line)
		if match != nil && match[1] != "testscript.go" { // testscript logs the script after the reason for the skip
			return match[2]
		}
	}
	return "no reason given"
}
