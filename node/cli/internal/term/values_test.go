package term

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestValues_parseOrSuggestValidForm(t *testing.T) {
	kinds := map[string]func() cli.Generic{
		"whole":      func() cli.Generic { return newIntValue(7) },
		"minus":      func() cli.Generic { return newIntValue(-1) },
		"iterations": func() cli.Generic { return &IterationsValue{} },
		"size":       func() cli.Generic { return &Size{} },
		"fraction":   func() cli.Generic { return &floatValue{} },
		"seconds":    func() cli.Generic { return &floatValue{seconds: true} },
		"duration":   func() cli.Generic { return &durationValue{} },
	}
	for _, tc := range []struct{ kind, in, want, wantErr string }{
		{"whole", "0", "0", ""},
		{"whole", "010", "10", ""},
		{"whole", "0x10", "16", ""},
		{"whole", " 10\r", "10", ""},
		{"whole", "1M", "1000000", ""},
		{"whole", "1.5k", "1500", ""},
		{"whole", "5e6", "5000000", ""},
		{"whole", "1_000_000", "1000000", ""},
		{"whole", "1,000,000", "", `invalid integer "1,000,000"; use 1000000`},
		{"whole", "1.000", "", `invalid integer "1.000"; use 1000`},
		{"whole", "1 000", "", `invalid integer "1 000"; use 1000`},
		{"whole", "1,5M", "", `invalid integer "1,5M"; use 1.5M`},
		{"whole", "1,000M", "", `invalid integer "1,000M"; use 1000M or 1.000M`},
		{"whole", "1,50", "", `invalid integer "1,50"; examples: 1000, 1M`},
		{"whole", "10,00,000", "", `invalid integer "10,00,000"; use 1000000`},
		{"whole", "1\u2009000\u2009000", "", `invalid integer "1\u2009000\u2009000"; use 1000000`},
		{"whole", "1,000.00", "", `invalid integer "1,000.00"; use 1000.00`},
		{"whole", "1.5", "", `invalid integer "1.5"; examples: 1000, 1M`},
		{"whole", "10 s", "", `invalid integer "10 s"; examples: 1000, 1M`},
		{"whole", "", "", `invalid integer ""; examples: 1000, 1M`},
		{"whole", "-1", "", `"-1" is negative`},
		{"whole", "1e99", "", `"1e99" is too large`},
		{"whole", "9223372036854775808", "", `"9223372036854775808" is too large`},
		{"minus", "-1", "-1", ""},
		{"minus", "-2", "", `"-2" is negative`},
		{"iterations", "20M", "20000000", ""},
		{"iterations", "9007199254740992", "9007199254740992", ""},
		{"iterations", "9007199254740993", "", `"9007199254740993" is not an integer from 1 to 9007199254740992 (2^53)`},
		{"iterations", "0", "", `"0" is not an integer from 1 to 9007199254740992 (2^53)`},
		{"iterations", "0.5", "", `"0.5" is not an integer from 1 to 9007199254740992 (2^53)`},
		{"iterations", "1,000,000", "", `invalid integer "1,000,000"; use 1000000`},
		{"size", "0", "0", ""},
		{"size", "1.5KB", "1500", ""},
		{"size", "64 MiB", "64MiB", ""},
		{"size", "64mib", "64MiB", ""},
		{"size", "1G", "1000000000", ""},
		{"size", "1Ki", "1KiB", ""},
		{"size", "5e6", "5000000", ""},
		{"size", "1_000", "1000B", ""},
		{"size", "1,5KB", "", `invalid size "1,5KB"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "1,000MB", "", `invalid size "1,000MB"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "1 000 MB", "", `invalid size "1 000 MB"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "1.234,5 MB", "", `invalid size "1.234,5 MB"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "0.5", "", `invalid size "0.5"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "1,000", "", `invalid size "1,000"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "10 s", "", `invalid size "10 s"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "-1", "", `invalid size "-1"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "1.000", "", `invalid size "1.000"; examples: 1000000, 1.5GB, 64MiB`},
		{"size", "4.1MB", "4100000", ""},
		{"size", "9EB", "9000000000000000000", ""},
		{"size", "10EB", "", `"10EB" is too large`},
		{"fraction", "0.5", "0.5", ""},
		{"fraction", "1e-3", "0.001", ""},
		{"fraction", "0", "0", ""},
		{"fraction", "0,5", "", `invalid number "0,5"; use 0.5`},
		{"fraction", "1,234", "", `invalid number "1,234"; use 1234 or 1.234`},
		{"fraction", "1.234,50", "", `invalid number "1.234,50"; use 1234.50`},
		{"fraction", "0,1%", "", `invalid number "0,1%"; use 0.001`},
		{"fraction", "5%", "", `invalid number "5%"; use 0.05`},
		{"fraction", "NaN", "", `invalid number "NaN"; example: 0.5`},
		{"fraction", "inf", "", `invalid number "inf"; example: 0.5`},
		{"fraction", "-0.5", "", `"-0.5" is negative`},
		{"fraction", "5m", "", `invalid number "5m"; example: 0.5`},
		{"seconds", "5m", "300", ""},
		{"seconds", "90", "90", ""},
		{"seconds", "5 min", "", `invalid number of seconds "5 min"; examples: 300, 5m`},
		{"duration", "0", "0s", ""},
		{"duration", "1.5h", "1h30m0s", ""},
		{"duration", "10 s", "10s", ""},
		{"duration", "1h 30m", "1h30m0s", ""},
		{"duration", "30d", "720h0m0s", ""},
		{"duration", "1w12h", "180h0m0s", ""},
		{"duration", "10", "", `"10" has no unit; use 10s, 10m, 10h or 10d`},
		{"duration", "1,5h", "", `invalid duration "1,5h"; examples: 500ms, 10m, 30d`},
		{"duration", "1,5", "", `invalid duration "1,5"; examples: 500ms, 10m, 30d`},
		{"duration", "1,000ms", "", `invalid duration "1,000ms"; examples: 500ms, 10m, 30d`},
		{"duration", "inf", "", `invalid duration "inf"; examples: 500ms, 10m, 30d`},
		{"duration", "-1s", "", `"-1s" is negative`},
		{"duration", "-1", "", `invalid duration "-1"; examples: 500ms, 10m, 30d`},
		{"duration", "9999999d", "", `"9999999d" is too long`},
		{"duration", "soon", "", `invalid duration "soon"; examples: 500ms, 10m, 30d`},
		{"duration", "", "", `invalid duration ""; examples: 500ms, 10m, 30d`},
	} {
		v := kinds[tc.kind]()
		before := v.String()
		err := v.Set(tc.in)
		if tc.wantErr != "" {
			if err == nil || err.Error() != tc.wantErr {
				t.Errorf("%s %q: %s, %v, want the error %s", tc.kind, tc.in, v, err, tc.wantErr)
			}
			if v.String() != before {
				t.Errorf("%s %q was rejected but changed %s to %s", tc.kind, tc.in, before, v)
			}
			continue
		}
		if err != nil || v.String() != tc.want {
			t.Errorf("%s %q = %s, %v, want %s", tc.kind, tc.in, v, err, tc.want)
		}
		if err := v.Set(v.String()); err != nil {
			t.Errorf("%s rejects its own String %s: %v", tc.kind, v, err)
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
		var v Secret
		err := v.Set("@" + file)
		if v.Text != tc.want || (err == nil) != (tc.wantErr == "") || err != nil && (!strings.Contains(err.Error(), file+" "+tc.wantErr) || strings.Contains(err.Error(), token)) {
			t.Errorf("%s: %q, %v, want %q, %q", name, v.Text, err, tc.want, tc.wantErr)
		}
	}
	var v Secret
	if err := v.Set(" '" + token + "'\r"); err != nil || v.Text != token {
		t.Errorf("quotes around a token itself: %q, %v", v.Text, err)
	}
	file := filepath.Join(dir, "plain")
	if err := v.Set(file); err == nil || !strings.Contains(err.Error(), "use @"+file) {
		t.Errorf("a file without @: %v", err)
	}
}

// utf16 encodes s as PowerShell's '>' does.
func utf16(s string) string {
	out := "\xFF\xFE"
	for _, r := range s {
		out += string([]byte{byte(r), byte(r >> 8)})
	}
	return out
}
