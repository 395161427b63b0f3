package cli

import (
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/keys"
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
		app := testApp()
		p := &program{stdin: strings.NewReader(tc.stdin)}
		find(find(app.Commands, "job").Subcommands, "get").Action = func(c *cli.Context) (err error) { ids, err = p.readIDs(c); return err }
		err := app.Run(append([]string{"workmanager", "job", "get"}, tc.args...))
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

func TestSecret(t *testing.T) {
	dir := t.TempDir()
	const token = "wm_client_1_2"
	for name, tc := range map[string]struct{ file, want, wantErr string }{
		"plain":          {token, token, ""},
		"lines":          {"\r\n" + token + "\r\n\r\n", token, ""},
		"quotes":         {`"` + token + `"` + "\n", token, ""},
		"mark":           {"\uFEFF" + token, token, ""},
		"PowerShell":     {utf16(token + "\r\n"), token, ""},
		"nothing":        {"\n", "", "is empty; want a token"},
		"settings":       {"WORKMANAGER_NODE=x\nWORKMANAGER_TOKEN=" + token, "", "does not contain a token; want a single word that begins with wm_"},
		"something_else": {"\x7fELF\x02\x01", "", "does not contain a token; want a single word"},
	} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(tc.file), 0o600); err != nil {
			t.Fatal(err)
		}
		var v secret
		err := v.Set("@" + file)
		if v.text != tc.want || (err == nil) != (tc.wantErr == "") || err != nil && (!strings.Contains(err.Error(), file+" "+tc.wantErr) || strings.Contains(err.Error(), token)) {
			t.Errorf("%s: %q, %v, want %q, %q", name, v.text, err, tc.want, tc.wantErr)
		}
	}
	var v secret
	if err := v.Set(" '" + token + "'\r"); err != nil || v.text != token {
		t.Errorf("quotes around a token itself: %q, %v", v.text, err)
	}
	file := filepath.Join(dir, "plain")
	if err := v.Set(file); err == nil || !strings.Contains(err.Error(), "use @"+file) {
		t.Errorf("a file without @: %v", err)
	}
}

func TestNormalizeEnvironment(t *testing.T) {
	for in, want := range map[string]string{
		"x2": "x2", "x2\r": "x2", ` "x 2" `: "x 2", "'x2'": "x2", `it's`: `it's`, `"`: `"`, `'x"`: `'x"`, "": "",
	} {
		t.Setenv("WORKMANAGER_DATA_DIR", in)
		normalizeEnvironment()
		if got := os.Getenv("WORKMANAGER_DATA_DIR"); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	t.Setenv("\uFEFFWORKMANAGER_NODE", "'http://a'\r") // the first line of a file with a byte order mark
	t.Setenv("WORKMANAGER_NODE", "")
	normalizeEnvironment()
	if got := os.Getenv("WORKMANAGER_NODE"); got != "http://a" {
		t.Errorf("after a byte order mark, WORKMANAGER_NODE is %q", got)
	}
}

func TestCheckStringFlags_rejectsMisleadingPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	for dir, want := range map[string]string{
		"x\r2": `--data-dir: "x\r2" contains a control character`, "x\u200B": `--data-dir: "x\u200b" contains a control character`,
		"~/x": `--data-dir: "~/x" was not expanded by a shell; use the full path or $HOME/x`, "x~": "there is no database in x~",
	} {
		var stderr strings.Builder
		if code := Main(t.Context(), []string{"workmanager", "backup", "--data-dir", dir, "--out", "b"}, nil, io.Discard, &stderr); code == exitDone || !strings.Contains(stderr.String(), want) {
			t.Errorf("%q: exit code %d, %s, want %s", dir, code, &stderr, want)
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
