package main

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"
)

func output(test, text string) event {
	return event{Action: "output", Package: "p", Test: test, Output: text + "\n"}
}

func end(action, test string, seconds float64) event {
	return event{Action: action, Package: "p", Test: test, Elapsed: seconds}
}

func encode(t *testing.T, events []event) io.Reader {
	var b strings.Builder
	for _, e := range events {
		if err := json.NewEncoder(&b).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	return strings.NewReader(b.String())
}

func TestSummarize(t *testing.T) {
	for _, c := range []struct {
		name       string
		events     []event
		isStrict   bool
		ok         bool
		out, skips string
	}{
		{name: "no package finished"},
		{
			name: "slowest tests first", ok: true,
			events: []event{
				output("TestFast", "noise"), end("pass", "TestFast", 0.5),
				end("pass", "TestSerial/a", 2), end("pass", "TestSerial", 3),
				end("pass", "TestParallel/a", 7), end("pass", "TestParallel", 0),
				output("", "PASS"), output("", "ok p"), end("pass", "", 11),
			},
			out: "ok p\n\t   7.0 s  p TestParallel/a\n\t   3.0 s  p TestSerial\n",
		},
		{
			name: "slow package", ok: true,
			events: []event{end("pass", "", 300), end("pass", "", 301)},
			skips:  "WARNING: p took 301 s, more than 5m0s; move tests to the long tier\n",
		},
		{
			name:   "failure",
			events: []event{output("TestA", "got 1, want 2"), end("fail", "TestA", 0), end("fail", "", 0)},
			out:    "got 1, want 2\n",
		},
		{
			name:   "timeout",
			events: []event{output("TestA", "panic: test timed out"), end("fail", "", 0)},
			out:    "--- unfinished: p TestA\npanic: test timed out\n",
		},
		{
			name: "skips", ok: true,
			events: []event{
				output("TestA", "    a_test.go:1: seed: 7"), output("TestA", "    a_test.go:2: needs root"),
				output("TestA", "--- SKIP: TestA (0.00s)"), end("skip", "TestA", 0),
				output("TestB", "    a_test.go:3: tier: set WORKMANAGER_E2E_LONG=1"), end("skip", "TestB", 0),
				end("pass", "", 0),
			},
			skips: "SKIPPED: p TestA: needs root\n",
		},
		{
			name: "strict: a missing tool fails", isStrict: true,
			events: []event{output("TestA", "    a_test.go:2: needs jq"), end("skip", "TestA", 0), end("pass", "", 0)},
			out:    "MISSING: p TestA: needs jq\n",
		},
		{
			name: "strict: a skip without a reason fails", isStrict: true,
			events: []event{end("skip", "TestA", 0), end("pass", "", 0)},
			out:    "MISSING: p TestA: no reason given\n",
		},
		{
			name: "strict: accepted reasons", isStrict: true, ok: true,
			events: []event{
				output("TestA", "    a_test.go:1: unsupported: no loop device"),
				output("TestA", "            child_test.go:1: its output"), end("skip", "TestA", 0),
				output("TestB", "    a_test.go:2: measurement: on request"), end("skip", "TestB", 0),
				output("TestC", "    a_test.go:3: tier: long"),
				output("TestC", "    testscript.go:609: # the script"), end("skip", "TestC", 0),
				end("skip", "FuzzD/seed#1", 0), end("skip", "", 0),
			},
			skips: "SKIPPED: p TestA: unsupported: no loop device\nSKIPPED: p TestB: measurement: on request\n",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out, skips strings.Builder
			ok := summarize(encode(t, c.events), &out, &skips, io.Discard, options{isStrict: c.isStrict, slow: 5 * time.Minute})
			if ok != c.ok || out.String() != c.out || skips.String() != c.skips {
				t.Errorf("got %v, %q, skips %q; want %v, %q, skips %q", ok, &out, &skips, c.ok, c.out, c.skips)
			}
		})
	}
}

func TestSummarize_recapHasOwnMessagesOfFailures(t *testing.T) {
	const dump = "    harness_test.go:9: log of node 1: exit code 0, stderr:\n        noise"
	long := "    a_test.go:1: " + strings.Repeat("x", 5000) + " cause\n"
	for name, c := range map[string]struct {
		events []event
		want   string
	}{
		"subtest with process logs": {
			[]event{
				output("TestA/b", "    a_test.go:1: stdout:\n        1"), output("TestA/b", dump),
				output("TestA/b", "    a_test.go:2: cleanup failed"), output("TestA/b", "--- FAIL: TestA/b (0.00s)"), end("fail", "TestA/b", 0),
				output("TestA", dump), end("fail", "TestA", 0), end("fail", "", 0),
			},
			"FAILED: p TestA/b\n    a_test.go:1: stdout:\n        1\n    a_test.go:2: cleanup failed\n",
		},
		"long message": {
			[]event{output("TestA", strings.TrimSuffix(long, "\n")), end("fail", "TestA", 0)},
			"FAILED: p TestA\n" + long[:recapHead] + " [...] " + long[len(long)-recapTail:],
		},
		"timeout": {
			[]event{output("TestA", "panic: test timed out\n\ngoroutine 1 [running]:"), end("fail", "", 0)},
			"FAILED: p TestA (unfinished)\npanic: test timed out\n",
		},
		"build": {
			[]event{{Action: "build-fail", ImportPath: "q"}, end("fail", "", 0)},
			"FAILED: build of q\nFAILED: p\n",
		},
		"missing tool": {
			[]event{output("TestA", "    a_test.go:2: needs jq"), end("skip", "TestA", 0), end("pass", "", 0)},
			"FAILED: p TestA (skipped)\n    a_test.go:2: needs jq\n",
		},
	} {
		var got strings.Builder
		if ok := summarize(encode(t, c.events), io.Discard, io.Discard, &got, options{isStrict: true}); ok || got.String() != c.want {
			t.Errorf("%s: got %v, %q; want false, %q", name, ok, &got, c.want)
		}
	}
}
