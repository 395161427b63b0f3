package keys

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMonitorToken_isStoredApartAndCannotLogIn(t *testing.T) {
	dir, _ := cluster(t)
	monitor, text, err := CreateToken(dir, Monitor, "prometheus", 0, testNow)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := CreateToken(dir, Client, "later", 0, testNow); err != nil {
		t.Fatal(err)
	}
	k, _ := open(t, filepath.Join(dir, "a"), &testNow)
	if role, name, ok := k.Identify(text); !ok || role != Monitor || name != "prometheus" {
		t.Errorf("Identify = %q, %q, %t", role, name, ok)
	}
	if _, _, ok := k.Login(text); ok {
		t.Error("a monitor has logged in")
	}

	file := filepath.Join(dir, "a", TokensFile)
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var released struct{ Tokens []struct{ Role string } }
	if err := json.Unmarshal(b, &released); err != nil {
		t.Fatal(err)
	}
	var roles []string
	for _, token := range released.Tokens {
		roles = append(roles, token.Role)
	}
	if want := []string{Client, Operator, Worker, Client}; !slices.Equal(roles, want) {
		t.Errorf("the list of tokens has the roles %q, want %q", roles, want)
	}

	misplaced := filepath.Join(t.TempDir(), TokensFile)
	if err := os.WriteFile(misplaced, bytes.Replace(b, []byte(`"monitor"`), []byte(`"operator"`), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readTokens(misplaced); err == nil || !strings.Contains(err.Error(), monitor.ID) {
		t.Errorf("an operator among the monitors: %v, want an error that names it", err)
	}

	if err := RevokeToken(dir, monitor.ID); err != nil {
		t.Fatal(err)
	}
	if left, _, err := ListTokens(dir); err != nil || len(left) != len(roles) {
		t.Errorf("%d tokens after the revocation, want %d; error: %v", len(left), len(roles), err)
	}
}
