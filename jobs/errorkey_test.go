package jobs_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"workmanager/jobs"
)

func TestErrorKey_masksQuotedValues(t *testing.T) {
	for _, value := range []string{
		`'x'`, `"x"`, "`x`", "`x'", `‘x’`, `“x”`, `„x“`, `« x »`, `''`, `""`, `'two words'`, `'{}'`, `'12345'`,
		`'it\'s'`, `"say \"no\""`, `"a\\"`, `'C:\dir\'`, `"it's"`, `'it's'`, `‘it’s’`, `'it''s'`, `'it'\''s'`, `'a'$'\n''b'`,
		`"a 'b' c"`, "`a 'b' c`", "'\xff'", `'` + strings.Repeat("long ", 100) + `'`,
	} {
		err := "can't read " + value + ": the users' quota isn't set"
		if strings.HasSuffix(value, `\'`) { // ambiguous if another quotation mark follows
			err = "can't read " + value + ": the quota isn't set"
		}
		if got, want := jobs.ErrorKey(err, ""), strings.Replace(err, value, jobs.QuotedMask, 1); got != want {
			t.Errorf("ErrorKey(%q) = %q, want %q", err, got, want)
		}
	}
	for err, want := range map[string]string{
		`can't open, won't retry`:              `can't open, won't retry`,
		`can’t open the users’ 5" disk`:        `can’t open the users’ 5" disk`,
		`unexpected ' in line 3`:               `unexpected ' in line 3`,
		`mv 'a' "b" (pid 12345)`:               `mv '…' '…' (pid #)`,
		`key="a", got b'\x00'`:                 `key='…', got b'…'`,
		"`a' and `b'":                          `'…' and '…'`,
		`找不到“甲”文件`:                             `找不到'…'文件`,
		`bob's file: 'bob's file' is empty`:    `{}: '…' is empty`,
		`bad row '` + strings.Repeat("x", 300): `bad row '…'`,
	} {
		if got := jobs.ErrorKey(err, "bob's file"); got != want || jobs.MaskQuoted(got) != got {
			t.Errorf("ErrorKey(%q) = %q, and %q when masked again; want %q", err, got, jobs.MaskQuoted(got), want)
		}
	}
}

func TestErrorKey_separatesLongErrorsByTheirEnd(t *testing.T) {
	const trailer = " See the manual for the background of this error, and for ways to avoid it."
	for _, size := range []int{200, 500, 800} {
		code := strings.Repeat("x", size)
		unique := jobs.ErrorKey(code+" Row 12345 exists."+trailer, "")
		if missing := jobs.ErrorKey(code+" Row 12345 is missing."+trailer, ""); missing == unique {
			t.Errorf("after %d bytes, two causes have the key %q", size, unique)
		}
		if other := jobs.ErrorKey(code+" Row 7654321 exists."+trailer, ""); other != unique {
			t.Errorf("after %d bytes, one cause has the keys %q and %q", size, unique, other)
		}
	}
}

func TestErrorKey_ignoresWhereAnErrorWasTruncated(t *testing.T) {
	for _, limit := range []int{1000, jobs.MaxErrBytes} {
		keyOf := func(row string) string {
			err := "row " + row + " is invalid:" + strings.Repeat(" at frame", 200)
			return jobs.ErrorKey(err[:limit], "")
		}
		if got, want := keyOf("1234567"), keyOf("1234"); got != want {
			t.Errorf("truncated to %d bytes, one cause has the keys %q and %q", limit, got, want)
		}
	}
}

func TestErrorKey_tellsLongErrorsApartByTheirEnd(t *testing.T) {
	for _, size := range []int{1100, 5000} {
		keyOf := func(row, cause string) string {
			err := "row " + row + " in " + strings.Repeat("ä query ", size/9) + "row " + row + cause
			j, _ := jobs.Job{}.Fail(err, time.Now())
			if len(j.Err) > jobs.MaxErrBytes || !utf8.ValidString(j.Err) || !strings.HasSuffix(j.Err, cause) {
				t.Errorf("an error of %d bytes is stored as %q", len(err), j.Err)
			}
			return jobs.ErrorKey(j.Err, "")
		}
		locked := keyOf("1234", " is locked")
		if other := keyOf("1234567", " is locked"); other != locked {
			t.Errorf("one cause has the keys %q and %q", locked, other)
		}
		if keyOf("1234", " is missing") == locked {
			t.Errorf("two causes have the key %q", locked)
		}
	}
}

// randomIDs returns a UUID and hexadecimal IDs of the usual lengths, in lower, upper or mixed case.
func randomIDs(rng *rand.Rand) []string {
	alphabets := []string{"0123456789abcdef", "0123456789ABCDEF", "0123456789abcdefABCDEF", "0123456789", "abcdef"}
	alphabet := alphabets[rng.IntN(len(alphabets))]
	hex := func(length int) string {
		digits := make([]byte, length)
		for i := range digits {
			digits[i] = alphabet[rng.IntN(len(alphabet))]
		}
		return string(digits)
	}
	uuid := strings.Join([]string{hex(8), hex(4), hex(4), hex(4), hex(12)}, "-")
	return []string{uuid, hex(16), hex(24), hex(32), hex(40), hex(64)}
}

func TestErrorKey_masksIDsInAnyContext(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for format, want := range map[string]string{
		"ID":                               "#",
		"Unsupported format for asset ID":  "Unsupported format for asset #",
		"asset_ID_small.png is empty":      "asset_#_small.png is empty",
		"GET /assets/ID/raw?trace=ID: 404": "GET /assets/#/raw?trace=#: 404",
		"cache-ID-ID-2 is stale":           "cache-#-#-2 is stale",
		"sha256:ID (pid 12345)":            "sha256:# (pid #)",
		"urn:uuid:ID, {ID}":                "urn:uuid:#, {#}",
		"no row 'ID' or \"ID\" for ID":     "no row '…' or '…' for #",
		"找不到ID文件":                          "找不到#文件",
		"uploadID failed":                  "uplo# failed",
		"v2ID failed":                      "v# failed",
		"GET /search?q=asset%20ID":         "GET /search?q=asset%#",
	} {
		for range 100 {
			for _, id := range randomIDs(rng) {
				err := strings.ReplaceAll(format, "ID", id)
				if got := jobs.ErrorKey(err, ""); got != want {
					t.Fatalf("ErrorKey(%q) = %q, want %q", err, got, want)
				}
			}
		}
	}
}

func TestErrorKey_masksIDsInLongErrors(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	keyOf := func(id string) string {
		err := fmt.Sprintf("asset %s:%s asset %[1]s is locked", id, strings.Repeat(" at frame", 300))
		j, _ := jobs.Job{}.Fail(err, time.Now())
		return jobs.ErrorKey(j.Err, "")
	}
	want := keyOf("1234")
	for range 20 {
		for _, id := range randomIDs(rng) {
			if got := keyOf(id); got != want {
				t.Fatalf("with the ID %s, the key is %q, want %q", id, got, want)
			}
		}
	}
}

func TestErrorKey_keepsOrdinaryWords(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	words := strings.Fields("a bad cafe decade defaced FACADE deadbeef abcdefabcdefabc 404 e2e ed255 sha256 c5ad internationalization")
	separators := []string{" ", "-", "_", ".", "/", ": "}
	for range 1000 {
		var err strings.Builder
		for range 1 + rng.IntN(8) {
			err.WriteString(words[rng.IntN(len(words))] + separators[rng.IntN(len(separators))])
		}
		if got := jobs.ErrorKey(err.String(), ""); got != err.String() {
			t.Fatalf("ErrorKey(%q) = %q, want it unchanged", err.String(), got)
		}
	}
}

func TestErrorKey_masksANameThatIsAnID(t *testing.T) {
	const id = "550e8400-e29b-41d4-a716-446655440000"
	if got, want := jobs.ErrorKey("no asset "+id, id), "no asset {}"; got != want {
		t.Errorf("ErrorKey = %q, want %q", got, want)
	}
}

func TestLiteralErrorKey_keepsIDs(t *testing.T) {
	const err = "550e8400-e29b-41d4-a716-446655440000 'abcdefabcdefabcdef'"
	if got, want := jobs.LiteralErrorKey(err, ""), "550e#-e29b-41d4-a716-# 'abcdefabcdefabcdef'"; got != want {
		t.Errorf("LiteralErrorKey(%q) = %q, want %q", err, got, want)
	}
}
