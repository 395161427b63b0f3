package keys

import (
	"bytes"
	"encoding/base64"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/durable"
)

func TestCredentials(t *testing.T) {
	dir, made := cluster(t)
	otherDir, other := cluster(t)
	now := testNow
	k, _ := open(t, filepath.Join(dir, "a"), &now)
	kb, _ := open(t, filepath.Join(dir, "b"), &now)
	foreign, _ := open(t, filepath.Join(otherDir, "a"), &now)

	cred, ends, ok := k.Enrol(made.Tokens[Worker], "w1")
	if !ok || !ends.Equal(now.Add(WorkerTTL)) {
		t.Fatalf("Enrol = %v, %v", ends, ok)
	}
	good := func(k *Keys, text string) bool {
		role, name, ok := k.Identify(text)
		return ok && role == Enrolled && name == "w1"
	}
	if !good(k, cred) || !good(kb, cred) {
		t.Error("the credential is not valid at both nodes")
	}
	t.Run("only a worker token enrols", func(t *testing.T) {
		for what, token := range map[string]string{"client": made.Tokens[Client], "operator": made.Tokens[Operator], "none": "", "another pair's": other.Tokens[Worker], "a credential": cred} {
			if _, _, ok := k.Enrol(token, "w1"); ok {
				t.Errorf("%s: enrolled", what)
			}
		}
		for _, name := range []string{"", "a b", "w\n", strings.Repeat("w", 64), "é"} {
			if _, _, ok := k.Enrol(made.Tokens[Worker], name); ok {
				t.Errorf("%q: enrolled", name)
			}
		}
	})
	t.Run("forged", func(t *testing.T) {
		for i := range len(cred) {
			b := []byte(cred)
			b[i] ^= 1
			if good(k, string(b)) {
				t.Errorf("byte %d changed: %s is accepted", i, b)
			}
		}
		head, tail, _ := strings.Cut(strings.TrimPrefix(cred, "wmc_"), ".")
		payload, _ := base64.RawURLEncoding.DecodeString(head)
		forged := base64.RawURLEncoding.EncodeToString(bytes.Replace(payload, []byte(`"w1"`), []byte(`"w2"`), 1))
		for _, text := range []string{"wmc_" + forged + "." + tail, "wmc_" + head + ".", "wmc_" + head, "wmc_" + head + "." + tail[:len(tail)-3], "wmc_" + head + "." + tail + "AA"} {
			if _, name, ok := k.Identify(text); ok {
				t.Errorf("%s is accepted for worker %s", text, name)
			}
		}
		if good(foreign, cred) {
			t.Error("another pair accepts the credential")
		}
	})
	t.Run("credentials and sessions are distinct", func(t *testing.T) {
		if _, _, ok := k.Session(cred); ok {
			t.Error("a worker's credential is taken for a session")
		}
		session, _, ok := k.Login(made.Tokens[Operator])
		if role, name, sok := k.Session(session); !ok || !sok || role != Operator || name != "init" {
			t.Errorf("Session = %q, %q, %v", role, name, sok)
		}
		if _, _, ok := k.Identify(session); ok {
			t.Error("a session is taken for a token")
		}
		if _, _, ok := k.Login(made.Tokens[Worker]); ok {
			t.Error("a worker's token logs in")
		}
	})
	t.Run("expiry", func(t *testing.T) {
		now = testNow.Add(WorkerTTL - time.Second)
		before := good(k, cred)
		now = testNow.Add(WorkerTTL)
		if !before || good(k, cred) || good(kb, cred) {
			t.Errorf("good a second before its end: %v, at its end: %v, %v", before, good(k, cred), good(kb, cred))
		}
		now = testNow
	})
	t.Run("key rotation", func(t *testing.T) {
		name := filepath.Join(dir, "a", CredentialFile)
		old, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := durable.WriteFile(name, append(newKeyRing(), old...)); err != nil {
			t.Fatal(err)
		}
		k.Reload(true)
		fresh, _, _ := k.Enrol(made.Tokens[Worker], "w1")
		if !good(k, cred) || !good(k, fresh) || good(kb, fresh) {
			t.Error("with both keys, node a must accept both credentials, and node b only the old")
		}
		if err := durable.WriteFile(name, old); err != nil {
			t.Fatal(err)
		}
		k.Reload(true)
		if !good(k, cred) || good(k, fresh) {
			t.Error("a key that is gone still signs")
		}
	})
	t.Run("tickets", func(t *testing.T) {
		one, two := jobs.ID{1}, jobs.ID{2}
		ticket := k.Ticket("w1", one)
		now = testNow.Add(1000 * time.Hour) // a late value counts
		if !k.Leased("w1", one, ticket) || !kb.Leased("w1", one, ticket) {
			t.Error("the worker's own ticket is not good at both nodes")
		}
		now = testNow
		for what, bad := range map[string]bool{
			"another job": k.Leased("w1", two, ticket), "another worker": k.Leased("w2", one, ticket), "another pair": foreign.Leased("w1", one, ticket),
			"none": k.Leased("w1", one, ""), "cut": k.Leased("w1", one, ticket[:10]), "longer": k.Leased("w1", one, ticket+"AA"),
		} {
			if bad {
				t.Errorf("%s: taken", what)
			}
		}
	})
	t.Run("revoked with its token", func(t *testing.T) {
		if err := RevokeToken(dir, strings.Split(made.Tokens[Worker], "_")[2]); err != nil {
			t.Fatal(err)
		}
		k.Reload(false)
		if good(k, cred) {
			t.Error("the credential outlives its token")
		}
	})
}

// FuzzIdentify checks that only issued tokens and credentials are accepted.
func FuzzIdentify(f *testing.F) {
	dir, made := cluster(f)
	now := testNow
	k, _ := open(f, filepath.Join(dir, "a"), &now)
	cred, _, _ := k.Enrol(made.Tokens[Worker], "w1")
	given := []string{made.Tokens[Client], made.Tokens[Operator], made.Tokens[Worker], cred}
	for _, text := range given {
		f.Add(text)
	}
	f.Add("wmc_e30.e30")
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, ok := k.Identify(text); ok && !slices.Contains(given, text) {
			t.Errorf("%q is accepted", text)
		}
		if _, _, ok := k.Session(text); ok {
			t.Errorf("%q is a session", text)
		}
		if k.Leased("w1", jobs.ID{1}, text) {
			t.Errorf("%q is a ticket", text)
		}
	})
}

// A pass that a node signs for a fleet worker is valid at both nodes, for one worker
// name, and only for enrolling.
func TestPass(t *testing.T) {
	dir, made := cluster(t)
	otherDir, _ := cluster(t)
	now := testNow
	k, _ := open(t, filepath.Join(dir, "a"), &now)
	kb, _ := open(t, filepath.Join(dir, "b"), &now)
	foreign, _ := open(t, filepath.Join(otherDir, "a"), &now)

	pass, ok := k.Pass("p-1-0-1")
	if !ok {
		t.Fatal("no pass")
	}
	if role, name, ok := kb.Identify(pass); !ok || role != Worker || name != "p-1-0-1" {
		t.Errorf("Identify() of a pass = %s, %s, %t, want the worker role", role, name, ok)
	}
	if _, _, ok := kb.Session(pass); ok {
		t.Error("a pass is a login")
	}
	if _, _, ok := kb.Login(pass); ok {
		t.Error("a pass can log in")
	}
	cred, ends, ok := kb.Enrol(pass, "p-1-0-1")
	if !ok || !ends.Equal(now.Add(WorkerTTL)) {
		t.Fatalf("Enrol() with a pass = %v, %t", ends, ok)
	}
	if role, name, ok := k.Identify(cred); !ok || role != Enrolled || name != "p-1-0-1" {
		t.Errorf("Identify() of the credential = %s, %s, %t", role, name, ok)
	}
	altered := pass[:len(pass)-1] + "A" // the last character of 32 bytes is one of sixteen, four apart
	if altered == pass {
		altered = pass[:len(pass)-1] + "E"
	}
	for what, try := range map[string]func() bool{
		"another name":             func() bool { _, _, ok := k.Enrol(pass, "p-1-0-2"); return ok },
		"another pair":             func() bool { _, _, ok := foreign.Enrol(pass, "p-1-0-1"); return ok },
		"a credential for a pass":  func() bool { _, _, ok := k.Enrol(cred, "p-1-0-1"); return ok },
		"a pass that was altered":  func() bool { _, _, ok := k.Enrol(altered, "p-1-0-1"); return ok },
		"a pass for no name":       func() bool { _, ok := k.Pass("a b"); return ok },
		"a credential for no name": func() bool { _, _, ok := k.Admit(""); return ok },
	} {
		if try() {
			t.Errorf("%s: accepted", what)
		}
	}
	if _, _, ok := k.Enrol(made.Tokens[Worker], "w1"); !ok {
		t.Error("the worker token no longer enrols")
	}
	now = now.Add(PassTTL - time.Minute)
	if _, _, ok := k.Enrol(pass, "p-1-0-1"); !ok {
		t.Error("the pass expired before PassTTL")
	}
	if _, _, ok := k.Identify(cred); ok {
		t.Error("the credential never expires")
	}
	now = now.Add(time.Minute)
	if _, _, ok := k.Enrol(pass, "p-1-0-1"); ok {
		t.Error("the pass never expires")
	}
}
