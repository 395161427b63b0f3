package jobs_test

import (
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
