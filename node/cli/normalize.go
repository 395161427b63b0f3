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

// This file normalizes text that was saved by a Windows editor, pasted with quotes, or has
// several IDs on a line. Only characters that cannot be intended are removed.

// unquote removes surrounding white space and one pair of quotes.
func unquote(s string) string {
	s = strings.TrimSpace(s)
	if n := len(s); n > 1 && s[0] == s[n-1] && (s[0] == '"' || s[0] == '\'') {
		return s[1 : n-1]
	}
	return s
}

// normalizeEnvironment strips quotes, white space and byte order marks from WORKMANAGER_
// variables. Docker's --env-file keeps quotes, and a file saved on Windows ends each value in CR.
func normalizeEnvironment() {
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		key, hasBOM := strings.CutPrefix(name, "\uFEFF")
		if !strings.HasPrefix(key, envPrefix) {
			continue
		}
		if clean := unquote(value); clean != value || hasBOM {
			_ = os.Setenv(key, clean) // cannot fail: the name and value came from the environment
		}
	}
}

// isInvisible reports whether r is a control, zero-width or text direction character. Text
// copied from a web page or a dialog box may contain them.
func isInvisible(r rune) bool {
	return unicode.IsControl(r) || strings.ContainsRune("\u200B\u200E\u200F\u202A\u202B\u202C\u202D\u202E\u2060\uFEFF", r)
}

// checkStringFlags rejects values that would create a misleadingly named file or directory:
// those with invisible characters, and paths with an unexpanded ~.
func checkStringFlags(c *cli.Context) error {
	for _, f := range c.Command.Flags {
		var values []string
		path := false
		switch f := f.(type) {
		case *cli.StringFlag:
			values = []string{c.String(f.Name)}
			path = strings.Contains(f.Usage, "`DIR`") || strings.Contains(f.Usage, "`FILE`")
			if c.Command.Name == runName && f.Name == "work-dir" { // the host expands it
				path = false
			}
		case *cli.StringSliceFlag:
			values = c.StringSlice(f.Name)
		}
		for _, v := range values {
			if strings.ContainsFunc(v, isInvisible) {
				return usagef("--%s: %q contains a control character", f.Names()[0], v)
			}
			if path && strings.HasPrefix(v, "~/") {
				if _, err := os.Stat("~"); err != nil { // allowed if a directory is really named ~
					return usagef("--%s: %q was not expanded by a shell; use the full path or $HOME%s", f.Names()[0], v, v[1:])
				}
			}
		}
	}
	return nil
}

// readIDs parses the job IDs in the arguments; "-" reads IDs from stdin. White space and commas
// separate IDs. Invalid IDs are reported before any request is sent.
func (p *program) readIDs(c *cli.Context) ([]jobs.ID, error) { return p.readJobs(c, nil) }

// readJobs is like readIDs, but also resolves job names if cl is not nil.
func (p *program) readJobs(c *cli.Context, cl *client.Client) ([]jobs.ID, error) {
	var ids []jobs.ID
	var invalid []error
	for _, arg := range c.Args().Slice() {
		if cl != nil && isJobName(arg) {
			id, err := p.findJobByName(c, cl, arg)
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
		for _, word := range splitList(arg) {
			id, err := jobs.ParseID(word)
			if err != nil {
				invalid = append(invalid, err)
				continue
			}
			ids = append(ids, id)
		}
	}
	switch {
	case len(invalid) == 1:
		return nil, usagef("%w", invalid[0])
	case len(invalid) > 1:
		return nil, usagef("%w; %d of the %d given are invalid", invalid[0], len(invalid), len(ids)+len(invalid))
	case len(ids) == 0 && !c.Args().Present():
		return nil, usagef("%s needs a job ID, or - to read them from stdin", strings.TrimPrefix(c.Command.HelpName, c.App.HelpName+" "))
	}
	return ids, nil
}

// listArgs returns the IDs or names in the arguments. One argument may hold several, as in
// "$(workmanager fleet ls)".
func listArgs(c *cli.Context) []string { return splitList(strings.Join(c.Args().Slice(), "\n")) }

func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(",;\"'\uFEFF", r)
	})
}

// secret is a flag value that holds a token. The token is never printed, even as a default.
type secret struct {
	text string
	file string // set if the token was read from a file
}

func (v *secret) Set(s string) error {
	problem := "invalid token"
	name, ok := strings.CutPrefix(unquote(s), "@")
	if ok {
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		s, problem = string(jobs.Text(b)), name+" does not contain a token"
		if strings.TrimSpace(s) == "" {
			return fmt.Errorf("%s is empty; want a token", name)
		}
	}
	s = unquote(s)
	if !ok && !strings.HasPrefix(s, "wm_") {
		if _, err := os.Stat(s); err == nil && s != "" {
			return fmt.Errorf("%s is a file; use @%s to read the token from it", s, s)
		}
	}
	if strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) { // not valid in an HTTP header
		return errors.New(problem + "; want a single word that begins with wm_")
	}
	v.text, v.file = s, ""
	if ok {
		v.file = name
	}
	return nil
}

func (v *secret) String() string { return "" }

// renew returns a function that rereads the token file, or nil if the token was given directly.
func (v *secret) renew() func() (string, error) {
	if v.file == "" {
		return nil
	}
	return func() (string, error) {
		var fresh secret
		err := fresh.Set("@" + v.file)
		return fresh.text, err
	}
}

// parsePublicKey parses the key that verifies a node's signed receipts for results: hex digits, or the
// name of a hex or PEM file such as the receipt.pub written by 'workmanager init'.
func parsePublicKey(given string) (key [ed25519.PublicKeySize]byte, err error) {
	text := unquote(given)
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
