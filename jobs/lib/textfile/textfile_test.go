package textfile

import "testing"

func TestDecode(t *testing.T) {
	for name, tc := range map[string]struct{ in, want string }{
		"as_it_is":              {"wm_1\n", "wm_1\n"},
		"mark":                  {"\xEF\xBB\xBFwm", "wm"},
		"mark_within":           {"w\xEF\xBB\xBFm", "w\xEF\xBB\xBFm"},
		"UTF16_little":          {"\xFF\xFEw\x00m\x00", "wm"},
		"UTF16_big":             {"\xFE\xFF\x00w\x00m", "wm"},
		"UTF16_without_a_mark":  {"w\x00m\x00", "w\x00m\x00"},
		"UTF16_beyond_ASCII":    {"\xFF\xFE\xFC\x00\x3D\xD8\x00\xDE", "\u00FC\U0001F600"},
		"UTF16_cut_in_the_half": {"\xFF\xFEw\x00m", "w\uFFFD"},
		"nothing":               {"", ""},
		"one_byte":              {"w", "w"},
		"only_a_mark":           {"\xFF\xFE", ""},
		"Latin_1":               {"b\xFCro", "b\xFCro"},
	} {
		if got := string(Decode([]byte(tc.in))); got != tc.want {
			t.Errorf("%s: Decode(%q) = %q, want %q", name, tc.in, got, tc.want)
		}
	}
}
