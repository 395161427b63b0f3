package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/input"
)

// localName is the login of this machine.
const localName = ":"

// login is a machine that runs jobs. Spec.Count is the number of CPUs that the user has given.
type login struct {
	link.Spec
	host string // the host name, without the ssh command and the user
}

func (l login) isLocal() bool { return l.Name == localName }

// readLogins returns the distinct machines of -S and --slf, or this machine without these options.
func (o *Options) readLogins(stdin io.Reader) (logins []login, _ error) {
	if len(o.logins)+len(o.loginFiles) == 0 {
		return []login{{link.Spec{Name: localName}, localName}}, nil
	}

	var texts []string
	files := slices.Clone(o.loginFiles)
	for _, text := range splitLogins(strings.Join(o.logins, "\n")) {
		if text == ".." || text == input.Stdin {
			files = append(files, text)
		} else {
			texts = append(texts, text)
		}
	}

	for _, name := range files {
		if name == input.Stdin && o.ReadsStdin() {
			return nil, errors.New("stdin cannot provide both the hosts and the input; give the values after ::: or with -a")
		}
		content, err := readLoginFile(name, stdin)
		if err != nil {
			return nil, fmt.Errorf("read the hosts: %w", err)
		}
		for line := range strings.Lines(strings.TrimPrefix(string(content), "\uFEFF")) {
			line, _, _ = strings.Cut(line, "#")
			texts = append(texts, splitLogins(line)...)
		}
	}

	for _, text := range texts {
		l, err := parseLogin(text, cmp.Or(o.ssh, os.Getenv("PARALLEL_SSH")))
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(logins, func(other login) bool { return other.Name == l.Name }) {
			logins = append(logins, l)
		}
	}

	if len(logins) == 0 {
		return nil, errors.New("-S and --slf name no host; : stands for this machine")
	}
	return logins, nil
}

// splitLogins splits a list at commas and line ends. ",," and "\," stand for a comma in a login.
func splitLogins(list string) (texts []string) {
	list = strings.NewReplacer(",,", ",", `\,`, ",", ",", "\n", "\r", "\n").Replace(list)
	for line := range strings.Lines(list) {
		if text := strings.TrimSpace(line); text != "" {
			texts = append(texts, text)
		}
	}
	return texts
}

// readLoginFile reads a file of --slf. A relative name that cannot be read is also tried in $PARALLEL_HOME, which defaults
// to ~/.parallel.
func readLoginFile(name string, stdin io.Reader) ([]byte, error) {
	home, _ := os.UserHomeDir() // after an error, ReadFile fails
	presets := cmp.Or(os.Getenv("PARALLEL_HOME"), filepath.Join(home, ".parallel"))
	switch name {
	case input.Stdin:
		return io.ReadAll(stdin)
	case "..":
		return os.ReadFile(filepath.Join(presets, "sshloginfile"))
	case ".":
		return os.ReadFile("/etc/parallel/sshloginfile")
	}

	content, err := os.ReadFile(name)
	if err != nil && filepath.IsLocal(name) {
		if content, presetErr := os.ReadFile(filepath.Join(presets, name)); presetErr == nil {
			return content, nil
		}
	}
	return content, err
}

// parseLogin parses "[N/]:" or "[N/][COMMAND ][USER@]HOST[:PORT]". COMMAND is a line for sh that
// replaces ssh. Without a COMMAND, client is used in the same way, unless it is "".
func parseLogin(text, client string) (login, error) {
	if strings.HasPrefix(text, "@") {
		return login{}, fmt.Errorf("-S %s: host groups are not supported; list the hosts", text)
	}

	count, name, err := link.CutCount(text)
	name = strings.TrimSpace(name)
	if err != nil || name == localName {
		return login{link.Spec{Name: name, Count: count}, name}, err
	}

	address := name
	if i := strings.LastIndexAny(name, blanks); i >= 0 && !strings.HasPrefix(name, "-") {
		client, address = name[:i], name[i+1:]
	}
	var words []string
	if client != "" {
		words = []string{"/bin/sh", "-c", "exec " + client + ` "$@"`, "sh"}
	}

	spec, err := link.ParseSSH(address, words)
	if client != "" && !slices.ContainsFunc(splitWords(client), func(word string) bool { return filepath.Base(word) == "ssh" }) {
		spec.Command = append(words, address, "--", "sh") // another program may not accept the options of ssh
	}
	spec.Name, spec.Count = name, count
	return login{spec, address[strings.LastIndexByte(address, '@')+1:]}, err
}
