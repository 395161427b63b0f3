package jobs_test

import (
	"strings"
	"testing"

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
