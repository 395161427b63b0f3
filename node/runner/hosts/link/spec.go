package link

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"workmanager/jobs/lib/lazyregexp"
)

// Spec names a host and describes how to reach a shell there.
type Spec struct {
	Name    string
	Command []string
	// Count is the N of "N/host", or 0.
	Count int
	// batchCommand, unless nil, is like Command, but fails where Command would prompt on the terminal.
	batchCommand []string
	// configCommand, unless nil, prints the configuration of ssh for the host.
	configCommand []string
}

var (
	countPrefix = lazyregexp.New(`^(\d+)/`)
	hostAndPort = lazyregexp.New(`^([^:]+|[^:]*\[.+\]):(\d+)$`)
)

// CutCount splits "N/host". The count is 0 without such a prefix.
func CutCount(text string) (count int, rest string, _ error) {
	m := countPrefix.FindStringSubmatch(text)
	if m == nil {
		return 0, text, nil
	}
	count, err := strconv.Atoi(m[1])
	if err != nil || count < 1 || count > maxCPUs {
		return 0, "", fmt.Errorf("invalid host %q: the number before the slash must be from 1 to %d", text, maxCPUs)
	}
	return count, text[len(m[0]):], nil
}

// ParseSSH parses "[N/][USER@]HOST[:PORT]". client is the ssh command with options; nil means ssh.
func ParseSSH(text string, client []string) (Spec, error) {
	count, name, err := CutCount(strings.TrimSpace(text))
	if err != nil {
		return Spec{}, err
	}

	target, port := name, ""
	if m := hostAndPort.FindStringSubmatch(name); m != nil {
		target, port = m[1], m[2]
	}
	if !strings.Contains(target, "://") {
		target = strings.NewReplacer("[", "", "]", "").Replace(target)
	}

	host := target[strings.LastIndexByte(target, '@')+1:]
	n, _ := strconv.ParseUint(port, 10, 32)
	isPortValid := n >= 1 && n <= 65535
	switch {
	case port != "" && !isPortValid:
		return Spec{}, fmt.Errorf("invalid host %q: the port must be from 1 to 65535", name)
	case strings.HasPrefix(target, "-") || strings.HasPrefix(host, "-"):
		return Spec{}, fmt.Errorf("invalid host %q: a name cannot start with a hyphen; set options of ssh in ~/.ssh/config", name)
	case host == "" || strings.ContainsFunc(name, func(c rune) bool {
		return unicode.IsSpace(c) || unicode.IsControl(c) || strings.ContainsRune("'\"`$;&|<>(){}", c)
	}):
		return Spec{}, fmt.Errorf("invalid host %q; give names separated by commas, as in h1,4/ann@h2", text)
	}

	// ServerAliveInterval ends a login whose network fails before the link has its own keepalives.
	args := []string{"-T", "-o", "ServerAliveInterval=10"}
	if port != "" {
		args = append(args, "-p", port)
	}
	args = append(args, "--", target, "sh")

	s := Spec{Name: name, Count: count}
	if client == nil {
		client = []string{"ssh"}
		s.configCommand = slices.Concat(client, []string{"-G"}, args)
	}

	if !hasTerminal() {
		s.Command = slices.Concat(withDefaultTimeout(client, 10), args)
		return s, nil
	}
	client = withDefaultTimeout(client, 30) // longer, because the timeout includes the time at a jump host's prompts
	s.Command = slices.Concat(client, args)
	s.batchCommand = slices.Concat(client, []string{"-o", "BatchMode=yes"}, args)
	return s, nil
}

// timeoutScript runs the ssh command %[1]s with a ConnectTimeout of %[2]d seconds, unless the user's
// configuration has one. The script is part of each login command, so that the configurations of many hosts
// are looked up concurrently.
const timeoutScript = `case $(%[1]s -G "$@" </dev/null 2>/dev/null) in
*'connecttimeout '[0-9]*) exec %[1]s "$@" ;;
*) exec %[1]s -o ConnectTimeout=%[2]d "$@" ;;
esac`

// withDefaultTimeout wraps an ssh command in timeoutScript.
func withDefaultTimeout(client []string, seconds int) []string {
	if _, err := exec.LookPath(client[0]); err != nil {
		return client // starting it reports the error
	}
	var words []string
	for _, word := range client {
		words = append(words, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	return []string{"/bin/sh", "-c", fmt.Sprintf(timeoutScript, strings.Join(words, " "), seconds), "sh"}
}

// mayUseJumpHost reports whether the configuration of ssh may have a proxy for the host.
func (s Spec) mayUseJumpHost(ctx context.Context) bool {
	if s.configCommand == nil {
		return true
	}
	config, err := exec.CommandContext(ctx, s.configCommand[0], s.configCommand[1:]...).Output()
	return err != nil || bytes.Contains(config, []byte("\nproxyjump ")) || bytes.Contains(config, []byte("\nproxycommand "))
}

// hasTerminal reports whether ssh can prompt.
func hasTerminal() bool {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer tty.Close()
	return true
}

// ParseVia parses "[N/]LINE", where LINE is a line for sh that starts a shell on the host.
func ParseVia(text string) (Spec, error) {
	count, line, err := CutCount(strings.TrimSpace(text))
	if err != nil {
		return Spec{}, err
	}
	if line == "" {
		return Spec{}, fmt.Errorf("invalid --via %q; give a command that starts sh, as in 'docker exec -i box sh'", text)
	}
	s := Spec{Name: line, Count: count, Command: []string{"/bin/sh", "-c", line}}
	if !strings.ContainsAny(line, ";&|(\n") && !strings.Contains(strings.Fields(line)[0], "=") && !strings.HasPrefix(line, "exec ") {
		s.Command[2] = "exec " + line // so that signals reach the command
	}
	return s, nil
}
