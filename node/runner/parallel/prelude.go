package parallel

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	// preludeVariable is the environment variable with the prelude: shell code that precedes each command. It may also
	// name a file with the code. GNU's env_parallel uses it to pass on variables, functions and aliases.
	preludeVariable = "PARALLEL_ENV"
	// maxPrelude leaves 4 KiB for the command in the longest argument that Linux accepts.
	maxPrelude = 124 << 10
)

// readPrelude returns the prelude for the given shell, with a final newline, or "" if preludeVariable is not set.
func readPrelude(shellPath string) (string, error) {
	code := os.Getenv(preludeVariable)
	if code == "" {
		return "", nil
	}
	// Under csh, env_parallel passes the command through --shellquote, an option that is not supported.
	if strings.HasSuffix(shellPath, "csh") {
		return "", fmt.Errorf("$%s and env_parallel are not supported with %s; export the variables with setenv", preludeVariable, shellPath)
	}
	if info, err := os.Stat(code); err == nil && !info.IsDir() {
		content, err := os.ReadFile(code)
		if err != nil {
			return "", fmt.Errorf("read $%s: %w", preludeVariable, err)
		}
		code = string(content)
	}
	if len(code) > maxPrelude {
		return "", fmt.Errorf("$%s has %d bytes, and a command line holds %d; pass fewer variables and functions, as in env_parallel --env A,B",
			preludeVariable, len(code), maxPrelude)
	}
	return strings.ReplaceAll(code, "\x01", "\n") + "\n", nil // \x01 stands for a newline, which some shells cannot export
}

// withPrelude returns the script that runs a line after the prelude.
func (s *shell) withPrelude(line string) string {
	// zsh parses a whole script before it runs any of it, so the line sees the prelude's aliases only through eval.
	if s.prelude != "" && filepath.Base(s.path) == "zsh" {
		line = "eval " + s.quote(" "+line)
	}
	return s.prelude + line
}
