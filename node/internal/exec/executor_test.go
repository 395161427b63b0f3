package exec

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
)

func TestMain(m *testing.M) {
	command.Supervise()
	os.Exit(m.Run())
}

// program returns the attempt that runs a file named tool with the given content.
func program(t *testing.T, content string) Spec {
	t.Helper()
	dir := t.TempDir()
	null, err := os.Open(os.DevNull)
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "tool"), []byte(content), 0o700)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { null.Close() })
	return Spec{MaxOutput: 1 << 20, Command: command.Command{
		Path: filepath.Join(dir, "tool"), Args: []string{"tool", "arg"}, Env: []string{"PATH=" + os.Getenv("PATH")}, Dir: dir, Stdin: null,
	}}
}

func TestExecute_failureNamesItsCause(t *testing.T) {
	var e Executor
	defer e.Close()
	for _, test := range []struct {
		name, content, reason string
		cause                 Cause
		change                func(*Spec)
	}{
		{"exit", "#!/bin/sh\necho first >&2; echo last >&2; exit 3", "exit 3: last", Unknown, nil},
		{"bare 127", "exit 127", "exit 127", Unknown, nil},
		{"interpreter", "#! /no/such -x\n", `tool needs the interpreter "/no/such", which is not on this machine`, Missing, nil},
		{"interpreter behind env", "#!/usr/bin/env no-such\n", `tool needs the interpreter "no-such", which is not on the PATH`, Missing, nil},
		{"interpreter is no program", "#!/etc/passwd\n", `"/etc/passwd", which is not an executable program`, Missing, nil},
		{"CRLF", "#!/bin/sh\r\necho\r\n", "tool has CRLF line endings", Missing, nil},
		{"CRLF behind env", "#!/usr/bin/env sh\r\necho\r\n", "tool has CRLF line endings", Missing, nil},
		{"CRLF behind an option", "#!/bin/sh -e\r\necho\r\n", "tool has CRLF line endings", Missing, nil},
		{"BOM", utf8BOM + "#!/bin/sh\necho\n", "tool has a byte order mark", Missing, nil},
		{"UTF-16", "\xff\xfe#\x00!\x00", "tool is in UTF-16", Missing, nil},
		{"architecture", "\x7fELF" + strings.Repeat("\x00", 14) + "\x02\x00", "tool is built for sparc", Missing, nil},
		{"binary", "\x00\x01\x02", "the program cannot be started: exec format error", Missing, nil},
		{"command in a script", "no-such-command", "not found", Missing, nil},
		{"not executable", "/etc/passwd", "exit 126: ", Missing, nil},
		{"module before other lines", `printf "Error: Cannot find module 'x'\n  at y\nNode.js v20\n" >&2; exit 1`, "exit 1: Error: Cannot find module 'x'", Missing, nil},
		{"output limit", "yes", "the output is too large", Permanent, nil},
		{"file size limit", "ulimit -f 1; exec head -c 9999 /dev/zero >file", "file size limit", Permanent, nil},
		{"arguments", "#!/bin/sh\n", "argument list too long", Permanent, func(s *Spec) { s.Args[1] = strings.Repeat("x", 8<<20) }},
		{"timeout", "#!/bin/sh\nexec sleep 600", "ended after its limit of 10ms", Unknown, func(s *Spec) { s.Timeout = 10 * time.Millisecond }},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := program(t, test.content)
			if test.change != nil {
				test.change(&s)
			}
			r, err := e.Execute(t.Context(), s)
			f, ok := errors.AsType[*Failure](err)
			if !ok || !strings.Contains(f.Reason, test.reason) || f.Cause != test.cause || r.Output != nil {
				t.Fatalf("got %#v, want %q and cause %d", err, test.reason, test.cause)
			}
			if errors.Is(err, joberr.ErrFinal) != (test.cause == Permanent) {
				t.Errorf("is final: %v", errors.Is(err, joberr.ErrFinal))
			}
		})
	}
}

func TestCauseOf(t *testing.T) {
	for want, reasons := range map[Cause][]string{
		Unknown: {
			"", "exit 1", "exit 22: curl: (22) 404 Not Found", "exit 1: cat: x: No such file or directory", "killed; perhaps the memory was full",
			"ended after its limit of 1s: ModuleNotFoundError: No module named 'x'", "exit 126: sh: 1: ./x: Text file busy",
			"exit 1: the output is too large", "its use of memory cannot be measured: EIO",
		},
		Missing: {
			"exit 127: bash: line 1: x: command not found", "exit 127: x: error while loading shared libraries: libx.so: cannot open shared object file",
			"exit 1: ModuleNotFoundError: No module named 'numpy'", "exit 1: /usr/bin/python3: No module named pytest",
			"exit 1: ImportError: libGL.so.1: cannot open shared object file: No such file or directory",
			"exit 2: Can't locate X.pm in @INC (you may need", "exit 1: x.rb:1:in 'require': cannot load such file -- y (LoadError)",
			"exit 1: ./x: /lib/libc.so.6: version `GLIBC_2.38' not found (required by ./x)", "ended by signal abort trap: dyld[1]: Library not loaded: x",
			"there is no program x on the PATH of worker w",
		},
		Permanent: {
			command.TerminalFailure, "the output is too large: more than 5 bytes", "exit 126: sh: 1: x: Argument list too long",
			"exceeded its limit of 32 MiB of memory (raise --memory)", "it was beyond its limit of 32 MiB of memory (ask for more with --memory)", "exit 153: File size limit exceeded",
			"exit 1: cat: /dev/tty: No such device or address", "exit 2: sh: 1: cannot open /dev/tty: No such device or address",
			"exit 1: OSError: [Errno 6] No such device or address: '/dev/tty'",
		},
	} {
		for _, reason := range reasons {
			if got := CauseOf(reason); got != want {
				t.Errorf("CauseOf(%q) = %d, want %d", reason, got, want)
			}
		}
	}
}

func TestExecute_scriptWithoutShebangRunsBySh(t *testing.T) {
	var e Executor
	defer e.Close()
	for content, want := range map[string]string{`echo "é $1"`: "é arg\n", "": ""} {
		r, err := e.Execute(t.Context(), program(t, content))
		if err != nil || string(r.Output.Bytes) != want {
			t.Errorf("%q: got %+v, %v", content, r, err)
		}
	}
}

func TestExecute_failureStoresStdoutAndStderr(t *testing.T) {
	var e Executor
	defer e.Close()
	const half = jobs.MaxLogBytes / 2
	for content, want := range map[string]string{
		"echo FAIL":                                        "FAIL\n",
		"printf out; echo err >&2":                         "out\nerr\n",
		`printf 'a\0b'; echo err >&2`:                      "err\n",
		"yes o | head -c 99998; echo e >&2":                strings.Repeat("o\n", half-1) + "e\n",
		"echo o; yes e | head -c 99998 >&2":                "o\n" + strings.Repeat("e\n", half-1),
		"yes o | head -c 99998; yes e | head -c 99998 >&2": strings.Repeat("o\n", half/2) + strings.Repeat("e\n", half/2),
	} {
		r, err := e.Execute(t.Context(), program(t, content+"; exit 1"))
		f, ok := errors.AsType[*Failure](err)
		if !ok || string(jobs.DecodeLog(f.Stderr).Joined()) != want || len(f.Stderr) > jobs.MaxStderrBytes || len(r.Stderr) == 0 && f.Reason != "exit 1" {
			t.Errorf("%s: got %v with another log", content, err)
		}
	}
}

func TestExecute_processSubstitutionFinishes(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip(err)
	}
	var e Executor
	defer e.Close()
	for range 20 {
		s := program(t, `seq 5000 | bash -c 'tee >(gzip >f.gz) | wc -l'`)
		r, err := e.Execute(t.Context(), s)
		if err != nil || r.Warning() != "" {
			t.Fatal(err, r.Warning())
		}
		if out, err := exec.Command("gzip", "-dc", filepath.Join(s.Dir, "f.gz")).Output(); err != nil || !bytes.HasSuffix(out, []byte("\n5000\n")) {
			t.Fatalf("the file is incomplete: %v", err)
		}
	}
}

func TestExecute_cancelledProgramHasNoOutput(t *testing.T) {
	var e Executor
	defer e.Close()
	stopped := errors.New("stopped")
	ctx, cancel := context.WithCancelCause(t.Context())
	s := program(t, `trap "exit 0" TERM; echo half; sleep 600 & echo >&2; wait`)
	s.CopyStderr = writerFunc(func([]byte) { cancel(stopped) })
	if r, err := e.Execute(ctx, s); err != stopped || r.Output != nil {
		t.Errorf("got %+v, %v", r, err)
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) { f(p); return len(p), nil }

func TestWarning_namesKilledMembersOfTheGroup(t *testing.T) {
	var e Executor
	defer e.Close()
	s := program(t, "#!/bin/sh\nexec >/dev/null 2>&1; sleep 600 &")
	s.GroupWait = time.Millisecond
	r, err := e.Execute(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got := r.Warning(); !strings.HasPrefix(got, "killed ") || !strings.Contains(got, "(pid ") {
		t.Errorf("got %q", got)
	}
}
