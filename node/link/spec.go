package link

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// Spec names a host and says how to reach a shell there.
type Spec struct {
	Name    string
	Command []string
	// Count is the N of "N/host", or 0.
	Count int
}

var (
	countPrefix = regexp.MustCompile(`^(\d+)/`)
	hostAndPort = regexp.MustCompile(`^([^:]+|[^:]*\[.+\]):(\d+)$`)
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
	host := name[strings.LastIndexByte(name, '@')+1:]
	switch {
	case strings.HasPrefix(name, "-") || strings.HasPrefix(host, "-"):
		return Spec{}, fmt.Errorf("invalid host %q: a name cannot start with a hyphen; set options of ssh in ~/.ssh/config", name)
	case host == "" || strings.ContainsFunc(name, func(c rune) bool {
		return unicode.IsSpace(c) || unicode.IsControl(c) || strings.ContainsRune("'\"`$;&|<>(){}", c)
	}):
		return Spec{}, fmt.Errorf("invalid host %q; give names separated by commas, as in h1,4/ann@h2", text)
	}
	s := Spec{Name: name, Count: count, Command: append([]string{}, client...)}
	if client == nil {
		s.Command = []string{"ssh"}
	}
	s.Command = append(s.Command, "-T", "-o", "ConnectTimeout="+connectTimeout())
	if m := hostAndPort.FindStringSubmatch(name); m != nil {
		s.Command, name = append(s.Command, "-p", m[2]), strings.NewReplacer("[", "", "]", "").Replace(m[1])
	}
	s.Command = append(s.Command, "--", name, "sh")
	return s, nil
}

// connectTimeout returns ssh's limit in seconds. The limit includes the prompts of a jump host.
func connectTimeout() string {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return "10"
	}
	defer tty.Close()
	return "30"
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
