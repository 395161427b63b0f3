package keys

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/lib/durable"
)

// The roles that a token can have. A worker token can only be exchanged for a credential (enrolment). A monitor
// token reads only the status, the metrics and the counts of each kind.
const (
	Client   = "client"
	Operator = "operator"
	Worker   = "worker"
	Monitor  = "monitor"
)

var (
	// Roles lists all token roles.
	Roles = []string{Client, Operator, Worker, Monitor}
	// InitRoles lists the roles for which Init creates a token.
	InitRoles = []string{Client, Operator, Worker}
)

// Token is the stored record of a token, without the secret.
type Token struct {
	ID        string     `json:"id"`
	Role      string     `json:"role"`
	Name      string     `json:"name"`
	SHA256    string     `json:"sha256"` // hash of the whole token, in hexadecimal
	CreatedAt time.Time  `json:"created_at"`
	ExpiresAt *time.Time `json:"expires_at,omitempty"`
	// Worker restricts a worker token to one worker name, or to a prefix if it ends in '*'. "" allows any
	// name.
	Worker string `json:"worker,omitempty"`
	// Serves lists the kinds for which this client token may also lease other clients' jobs.
	Serves []string `json:"serves,omitempty"`

	sum [sha256.Size]byte // the SHA256 field, decoded
}

// tokenFile is the format of tokens.json. Monitor tokens are stored in a list of their own.
type tokenFile struct {
	Tokens   []Token `json:"tokens"`
	Monitors []Token `json:"monitors,omitempty"`
}

const (
	tokenPrefix = "wm_" // wm_ROLE_ID_SECRET: the prefix lets scanners of leaked secrets find it
	maxTokens   = 10_000
	maxName     = 63
)

// newToken returns a new token's record and its text. If ttl is 0, the token never expires.
func newToken(role, name string, ttl time.Duration, now time.Time) (Token, string, error) {
	switch {
	case !slices.Contains(Roles, role):
		return Token{}, "", fmt.Errorf("role %q is not one of %s", role, strings.Join(Roles, ", "))
	case !isValidName(name):
		return Token{}, "", fmt.Errorf("name %q: want 1 to %d letters, digits, '.', '-' or '_'", name, maxName)
	}
	var id [6]byte
	var secret [keyBytes]byte
	_, _ = rand.Read(id[:]) // never fails
	_, _ = rand.Read(secret[:])
	t := Token{ID: hex.EncodeToString(id[:]), Role: role, Name: name, CreatedAt: now.UTC().Truncate(time.Second)}
	if ttl > 0 {
		at := t.CreatedAt.Add(ttl)
		t.ExpiresAt = &at
	}
	text := tokenPrefix + role + "_" + t.ID + "_" + base64.RawURLEncoding.EncodeToString(secret[:])
	sum := sha256.Sum256([]byte(text))
	t.SHA256 = hex.EncodeToString(sum[:])
	return t, text, nil
}

// Enrols reports whether a worker of that name may enrol with the token.
func (t *Token) Enrols(worker string) bool {
	if prefix, isPrefix := strings.CutSuffix(t.Worker, "*"); isPrefix {
		return strings.HasPrefix(worker, prefix)
	}
	return t.Worker == "" || t.Worker == worker
}

// ForWorker restricts a worker token to one worker name, or to a prefix if name ends in '*'. "" allows any
// name.
func ForWorker(name string) func(*Token) error {
	return func(t *Token) error {
		switch {
		case name == "":
		case t.Role != Worker:
			return fmt.Errorf("a token of role %s cannot enrol a worker: use role %s with worker %q", t.Role, Worker, name)
		case !isValidName(strings.TrimSuffix(name, "*")):
			return fmt.Errorf("worker %q: want 1 to %d letters, digits, '.', '-' or '_', optionally followed by '*'", name, maxName)
		}
		t.Worker = name
		return nil
	}
}

// Serving lets a client's token lease any job of the given kinds, whichever client owns it. It does not validate the
// names of the kinds; the caller must do that.
func Serving(kinds []string) func(*Token) error {
	return func(t *Token) error {
		if len(kinds) > 0 && t.Role != Client {
			return fmt.Errorf("a token of role %s cannot serve kinds: use role %s", t.Role, Client)
		}
		t.Serves = slices.Compact(slices.Sorted(slices.Values(kinds)))
		return nil
	}
}

// Serves returns the kinds for which a token may also lease other clients' jobs.
func (k *Keys) Serves(token string) []string {
	t, ok := k.findToken(token)
	if !ok || t.Role != Client {
		return nil
	}
	return t.Serves
}

// isValidName reports whether s is a valid name for a token, worker or node.
func isValidName(s string) bool {
	return s != "" && len(s) <= maxName && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") == ""
}

func (t *Token) canLogIn() bool { return t.Role == Client || t.Role == Operator }

func (t *Token) isExpired(now time.Time) bool { return t.ExpiresAt != nil && !now.Before(*t.ExpiresAt) }

// findToken returns the record of the token text. The ID in text is used only for the lookup; the hashes are
// compared in constant time.
func (k *Keys) findToken(text string) (Token, bool) {
	rest, hasPrefix := strings.CutPrefix(text, tokenPrefix)
	all := k.tokens.Load()
	if !hasPrefix || all == nil {
		return Token{}, false
	}
	_, rest, _ = strings.Cut(rest, "_")
	id, _, _ := strings.Cut(rest, "_")
	t, known := (*all)[id]
	got := sha256.Sum256([]byte(text))
	if subtle.ConstantTimeCompare(t.sum[:], got[:]) != 1 || !known || t.isExpired(k.now()) {
		return Token{}, false
	}
	return t, true
}

// validToken returns the token with that ID, unless it was revoked or has expired.
func (k *Keys) validToken(id string) (Token, bool) {
	if id == fleetID {
		return fleetToken, true
	}
	all := k.tokens.Load()
	if all == nil {
		return Token{}, false
	}
	t, ok := (*all)[id]
	return t, ok && !t.isExpired(k.now())
}

func readTokens(name string) ([]Token, error) {
	b, err := read(name)
	if err != nil {
		return nil, err
	}
	var f tokenFile
	if err := json.Unmarshal(b, &f); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	all := slices.Concat(f.Tokens, f.Monitors)
	if len(all) > maxTokens {
		return nil, fmt.Errorf("%s: %d tokens, the limit is %d", name, len(all), maxTokens)
	}
	seen := map[string]bool{}
	for i, t := range all {
		sum, err := hex.DecodeString(t.SHA256)
		if err != nil || len(sum) != sha256.Size || t.ID == "" || seen[t.ID] || !slices.Contains(Roles, t.Role) {
			return nil, fmt.Errorf("%s: token %d is invalid: it needs a unique id, a role (%s) and a sha256", name, i+1, strings.Join(Roles, ", "))
		}
		isInMonitors := i >= len(f.Tokens)
		if isInMonitors != (t.Role == Monitor) {
			return nil, fmt.Errorf(`%s: token %s has the role %s; monitor tokens belong in "monitors", and all others in "tokens"`, name, t.ID, t.Role)
		}
		seen[t.ID] = true
		all[i].sum = [sha256.Size]byte(sum)
	}
	return all, nil
}

func writeTokens(name string, list []Token) error {
	f := tokenFile{Tokens: []Token{}}
	for _, t := range list {
		if t.Role == Monitor {
			f.Monitors = append(f.Monitors, t)
		} else {
			f.Tokens = append(f.Tokens, t)
		}
	}
	b, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFileForOwner(name, append(b, '\n'))
}

// nodeFolders returns the node folders in dir, which is either the output directory of Init or one node's folder.
func nodeFolders(dir string) ([]string, error) {
	if _, err := os.Stat(filepath.Join(dir, TokensFile)); err == nil {
		return []string{dir}, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		if _, err := os.Stat(filepath.Join(dir, e.Name(), CertFile)); e.IsDir() && err == nil {
			found = append(found, filepath.Join(dir, e.Name()))
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s: no %s here or in a subdirectory; use the directory that 'workmanager init --out' created", dir, TokensFile)
	}
	return found, nil
}

// ListTokens returns the tokens in the folders below dir, oldest first. missing maps a token's ID to the
// folders that lack the token.
func ListTokens(dir string) (all []Token, missing map[string][]string, err error) {
	dirs, err := nodeFolders(dir)
	if err != nil {
		return nil, nil, err
	}
	has := map[string]map[string]bool{}
	for _, f := range dirs {
		list, err := readTokens(filepath.Join(f, TokensFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		for _, t := range list {
			if has[t.ID] == nil {
				has[t.ID] = map[string]bool{}
				all = append(all, t)
			}
			has[t.ID][f] = true
		}
	}
	missing = map[string][]string{}
	for _, t := range all {
		for _, f := range dirs {
			if !has[t.ID][f] {
				missing[t.ID] = append(missing[t.ID], f)
			}
		}
	}
	slices.SortFunc(all, func(a, b Token) int { return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID)) })
	return all, missing, nil
}

// CreateToken creates a token and adds it to the folders below dir. The returned text is not stored, and
// cannot be recovered.
func CreateToken(dir, role, name string, ttl time.Duration, now time.Time, more ...func(*Token) error) (Token, string, error) {
	t, text, err := newToken(role, name, ttl, now)
	for _, set := range more {
		if err == nil {
			err = set(&t)
		}
	}
	if err != nil {
		return Token{}, "", err
	}
	return t, text, updateTokens(dir, func(list []Token) ([]Token, error) {
		if len(list) >= maxTokens {
			return nil, fmt.Errorf("the limit of %d tokens is reached; revoke some", maxTokens)
		}
		return append(list, t), nil
	})
}

// ErrNoToken is returned if no token has the given ID.
var ErrNoToken = errors.New("no such token")

// RevokeToken removes a token from the folders below dir.
func RevokeToken(dir, id string) error {
	found := false
	err := updateTokens(dir, func(list []Token) ([]Token, error) {
		return slices.DeleteFunc(list, func(t Token) bool { found = found || t.ID == id; return t.ID == id }), nil
	})
	if err == nil && !found {
		return fmt.Errorf("%w: %s", ErrNoToken, id)
	}
	return err
}

// updateTokens rewrites the tokens of every folder below dir. Nothing is written unless all token files
// can be read and changed.
func updateTokens(dir string, f func([]Token) ([]Token, error)) error {
	dirs, err := nodeFolders(dir)
	if err != nil {
		return err
	}
	unlock, err := lock(dirs...)
	if err != nil {
		return err
	}
	defer unlock()
	lists := make([][]Token, len(dirs))
	for i, folder := range dirs {
		list, err := readTokens(filepath.Join(folder, TokensFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if lists[i], err = f(list); err != nil {
			return err
		}
	}
	for i, folder := range dirs {
		if err := writeTokens(filepath.Join(folder, TokensFile), lists[i]); err != nil {
			return err
		}
	}
	return nil
}
