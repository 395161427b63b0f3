package cli

import (
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"workmanager/jobs/command"
)

// explainStart adds what its file tells to the error of a program that did not start.
func explainStart(c command.Command, err error) error {
	file := c.Path
	if name, sent := strings.CutPrefix(file, command.SandboxDir+"/"); sent && c.Sandbox != nil {
		file = filepath.Join(c.Dir, name)
	}
	arch, interpreter := inspectProgram(file)
	switch missing := errors.Is(err, syscall.ENOENT); { // the file itself is there
	case arch != "" && arch != runtime.GOARCH:
		return fmt.Errorf("%s is built for %s, and this machine is %s: %w", c.Args[0], arch, runtime.GOARCH, err)
	case missing && interpreter != "":
		return fmt.Errorf("%s: the interpreter in its first line, %q, is not on this machine: %w", c.Args[0], interpreter, err)
	case missing:
		return fmt.Errorf("%s: a library that it needs is not on this machine: %w", c.Args[0], err)
	}
	return fmt.Errorf("%s: %w", c.Args[0], err)
}

// inspectProgram returns the architecture of a binary or the interpreter of a script, if known.
func inspectProgram(name string) (arch, interpreter string) {
	head := readHead(name)
	if words := shebang(head); len(words) > 0 {
		interpreter = words[0]
	}
	if !strings.HasPrefix(head, elf.ELFMAG) || len(head) < 20 {
		return "", interpreter
	}
	switch machine := elf.Machine(head[18]) | elf.Machine(head[19])<<8; machine {
	case elf.EM_X86_64:
		return "amd64", ""
	case elf.EM_AARCH64:
		return "arm64", ""
	default:
		return strings.ToLower(strings.TrimPrefix(machine.String(), "EM_")), ""
	}
}

// readHead returns the first bytes of a file, or "" if it cannot be read.
func readHead(name string) string {
	f, err := os.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	var b [256]byte
	n, _ := f.Read(b[:]) // n is 0 after an error
	return string(b[:n])
}

// shebang returns the words of the "#!" line with which a script begins, or nil. Like the
// kernel, it treats a carriage return as part of a word.
func shebang(head string) []string {
	line, ok := strings.CutPrefix(head, "#!")
	if !ok {
		return nil
	}
	line, _, _ = strings.Cut(line, "\n")
	return strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' })
}
