package service

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/service/keys"
)

// utf16 encodes s as PowerShell's '>' does.
func utf16(s string) string {
	out := "\xFF\xFE"
	for _, r := range s {
		out += string([]byte{byte(r), byte(r >> 8)})
	}
	return out
}

func TestReadIDs(t *testing.T) {
	const a, b = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801", "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e802"
	for name, tc := range map[string]struct {
		args  []string
		stdin string
		want  string // the IDs, or the error
	}{
		"arguments":         {[]string{a, b}, "", a + " " + b},
		"lines":             {[]string{"-"}, a + "\n" + b + "\n", a + " " + b},
		"one_line":          {[]string{"-"}, a + " " + b, a + " " + b},
		"one_argument":      {[]string{a + "\n" + b + " "}, "", a + " " + b},
		"tabs_and_CRLF":     {[]string{"-"}, "\t" + a + "\t" + b + "\r\n\r\n", a + " " + b},
		"commas_and_quotes": {[]string{"-"}, `"` + a + `", '` + b + "'", a + " " + b},
		"byte_order_mark":   {[]string{"-"}, "\uFEFF" + a + "\r\n\uFEFF" + b, a + " " + b},
		"UTF16":             {[]string{"-"}, utf16(a + "\r\n" + b + "\r\n"), a + " " + b},
		"capitals":          {[]string{strings.ToUpper(a)}, "", a},
		"nothing_on_stdin":  {[]string{"-"}, "\n", ""},
		"one_invalid":       {[]string{"-"}, a + " photo.raw " + b, `id: "photo.raw" is not a job ID; one looks like ` + a},
		"several_invalid":   {[]string{"-"}, a + " x\ny z", `id: "x" is not a job ID; one looks like ` + a + `; 3 of the 4 given are invalid`},
		"empty_argument":    {[]string{a, ""}, "", "a job ID is empty"},
	} {
		var ids []jobs.ID
		app := new(cli.App)
		ui := &term.Terminal{Stdin: strings.NewReader(tc.stdin)}
		app.Action = func(c *cli.Context) (err error) { ids, err = readJobs(c, ui, nil, readByID); return err }
		err := app.Run(append([]string{"get"}, tc.args...))
		var got []string
		for _, id := range ids {
			got = append(got, id.String())
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

func TestPublicKey(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	if _, err := keys.Init(dir, []keys.Host{{Node: "a", Hosts: []string{"127.0.0.1"}}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" }); err != nil {
		t.Fatal(err)
	}
	pub := filepath.Join(dir, keys.ReceiptPubFile)
	key, err := parsePublicKey(pub)
	if err != nil || key == [32]byte{} {
		t.Fatalf("receipt.pub as 'workmanager init' writes it: %x, %v", key, err)
	}
	digits := hex.EncodeToString(key[:])
	file := filepath.Join(dir, "digits")
	if err := os.WriteFile(file, []byte(utf16(digits+"\r\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, given := range []string{digits, " " + strings.ToUpper(digits) + "\n", "@" + pub, file} {
		if got, err := parsePublicKey(given); err != nil || got != key {
			t.Errorf("publicKey(%q) = %x, %v, want %x", given, got, err, key)
		}
	}
	for given, want := range map[string]string{
		"00": "want 64 hexadecimal digits", "nofile": "64 hexadecimal digits or a public key file",
		filepath.Join(dir, keys.CAFile): "contains a CERTIFICATE, not an Ed25519 public key",
	} {
		if _, err := parsePublicKey(given); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("publicKey(%q): %v, want %s", given, err, want)
		}
	}
}
