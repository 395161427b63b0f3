package cli

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/web/client"
)

// Text arrives in many forms: saved by a Windows editor, copied with its quotes,
// several IDs on a line. Characters that can only be a mistake are removed.

// unquoted is s without the blanks and the pair of quotes around it.
func unquoted(s string) string {
	s = strings.TrimSpace(s)
	if n := len(s); n > 1 && s[0] == s[n-1] && (s[0] == '"' || s[0] == '\'') {
		return s[1 : n-1]
	}
	return s
}

// tidyEnvironment takes off our settings what a file of them may leave there: docker's
// --env-file keeps quotes, and a file saved on Windows has a CR behind each value.
func tidyEnvironment() {
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		ours, marked := strings.CutPrefix(name, "\uFEFF")
		if !strings.HasPrefix(ours, twinPrefix) {
			continue
		}
		if tidy := unquoted(value); tidy != value || marked {
			_ = os.Setenv(ours, tidy) // it was there, so it can be
		}
	}
}

// unseen reports whether r is a character that nobody sees, nor means in a setting:
// what is copied from a page or a dialogue may bring marks of its direction.
func unseen(r rune) bool {
	return unicode.IsControl(r) || strings.ContainsRune("\u200B\u200E\u200F\u202A\u202B\u202C\u202D\u202E\u2060\uFEFF", r)
}

// checkText rejects paths that would create a misleading folder: with a CR at the end,
// or with a ~ that no shell has expanded.
func checkText(c *cli.Context) error {
	for _, f := range c.Command.Flags {
		var values []string
		path := false
		switch f := f.(type) {
		case *cli.StringFlag:
			values = []string{c.String(f.Name)}
			path = strings.Contains(f.Usage, "`DIR`") || strings.Contains(f.Usage, "`FOLDER`") || strings.Contains(f.Usage, "`FILE`")
		case *cli.StringSliceFlag:
			values = c.StringSlice(f.Name)
		}
		for _, v := range values {
			if strings.ContainsFunc(v, unseen) {
				return usagef("--%s: %q contains a control character", f.Names()[0], v)
			}
			if path && strings.HasPrefix(v, "~/") {
				if _, err := os.Stat("~"); err != nil { // else a folder has that name
					return usagef("--%s: %q was not expanded by a shell; use the full path or $HOME%s", f.Names()[0], v, v[1:])
				}
			}
		}
	}
	return nil
}

// readIDs reads the job IDs among the arguments; "-" stands for those on stdin.
// White space and commas separate them. Invalid IDs are reported before any call.
func (p *program) readIDs(c *cli.Context) ([]jobs.ID, error) { return p.readJobs(c, nil) }

// readJobs is readIDs, but that an argument may be a name if there is a client to ask.
func (p *program) readJobs(c *cli.Context, cl *client.Client) ([]jobs.ID, error) {
	var ids []jobs.ID
	var wrong []error
	for _, arg := range c.Args().Slice() {
		if cl != nil && isName(arg) {
			id, err := p.jobNamed(c, cl, arg)
			if err != nil {
				return nil, err
			}
			ids = append(ids, id)
			continue
		}
		if arg == "-" {
			b, err := io.ReadAll(p.stdin)
			if err != nil {
				return nil, fmt.Errorf("read job IDs from stdin: %w", err)
			}
			arg = string(jobs.Text(b))
		} else if strings.TrimSpace(arg) == "" {
			return nil, usagef("a job ID is empty")
		}
		for _, word := range words(arg) {
			id, err := jobs.ParseID(word)
			if err != nil {
				wrong = append(wrong, err)
				continue
			}
			ids = append(ids, id)
		}
	}
	switch {
	case len(wrong) == 1:
		return nil, usagef("%w", wrong[0])
	case len(wrong) > 1:
		return nil, usagef("%w; %d of the %d given are invalid", wrong[0], len(wrong), len(ids)+len(wrong))
	case len(ids) == 0 && !c.Args().Present():
		return nil, usagef("%s needs a job ID, or - to read them from stdin", strings.TrimPrefix(c.Command.HelpName, c.App.HelpName+" "))
	}
	return ids, nil
}

// listed returns the IDs or names among the arguments, several of which may be one
// argument: "$(workmanager fleet ls)".
func listed(c *cli.Context) []string { return words(strings.Join(c.Args().Slice(), "\n")) }

// words parts a list of IDs or names, each perhaps in quotes.
func words(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(",;\"'\uFEFF", r)
	})
}

// secret is a token. It is never printed, not even as a default.
type secret struct {
	text string
	file string // that it is from, if it is
}

func (v *secret) Set(s string) error {
	what := "invalid token"
	name, ok := strings.CutPrefix(unquoted(s), "@")
	if ok {
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		s, what = string(jobs.Text(b)), name+" does not contain a token"
		if strings.TrimSpace(s) == "" {
			return fmt.Errorf("%s is empty; want a token", name)
		}
	}
	s = unquoted(s)
	if !ok && !strings.HasPrefix(s, "wm_") {
		if _, err := os.Stat(s); err == nil && s != "" {
			return fmt.Errorf("%s is a file; use @%s to read the token from it", s, s)
		}
	}
	if strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) { // it would not fit a header
		return errors.New(what + "; want a single word that begins with wm_")
	}
	v.text, v.file = s, ""
	if ok {
		v.file = name
	}
	return nil
}

func (v *secret) String() string { return "" }

// renew returns a function that reads the token again, nil if it is not from a file.
func (v *secret) renew() func() (string, error) {
	if v.file == "" {
		return nil
	}
	return func() (string, error) {
		var again secret
		err := again.Set("@" + v.file)
		return again.text, err
	}
}

// publicKey reads a key of receipts: its hexadecimal digits, or a file with them or
// with PEM, such as the receipt.pub of 'workmanager init'.
func publicKey(given string) (key [ed25519.PublicKeySize]byte, err error) {
	text := unquoted(given)
	if !isHex(text) {
		b, err := os.ReadFile(strings.TrimPrefix(text, "@"))
		if err != nil {
			return key, usagef("--key: want %d hexadecimal digits or a public key file: %w", 2*len(key), err)
		}
		text = strings.TrimSpace(string(jobs.Text(b)))
	}
	if block, _ := pem.Decode([]byte(text)); block != nil {
		k, err := x509.ParsePKIXPublicKey(block.Bytes)
		if public, ok := k.(ed25519.PublicKey); ok {
			return [ed25519.PublicKeySize]byte(public), nil
		}
		return key, usagef("--key: %s contains a %s, not an Ed25519 public key: %v", given, block.Type, err)
	}
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(key) {
		return key, usagef("--key: want %d hexadecimal digits", 2*len(key))
	}
	return [ed25519.PublicKeySize]byte(b), nil
}

func isHex(s string) bool {
	_, err := hex.DecodeString(s)
	return err == nil
}
