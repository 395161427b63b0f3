package jobs_test

import (
	"encoding/json"
	"testing"

	"workmanager/jobs"
)

func TestArg_UnmarshalJSON(t *testing.T) {
	for text, want := range map[string]jobs.Arg{
		`"a\n"`: "a\n", `""`: "", `null`: "", `{}`: "", `{"base64":null}`: "", `{"base64":"/w=="}`: "\xff", `{ "Base64": "/w==" }`: "\xff",
	} {
		got := jobs.Arg("old")
		if err := json.Unmarshal([]byte(text), &got); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{`1`, `true`, `["a"]`, `{"hex":"ff00"}`, `{"base64":"/w==","other":null}`, `{"base64":"!"}`, `{"base64":1}`} {
		var got jobs.Arg
		if err := json.Unmarshal([]byte(text), &got); err == nil {
			t.Errorf("%s: got %q, want an error", text, got)
		}
	}
}

// A small request can hold 20,000 empty arguments, and the memory budget does not count their garbage.
func TestArg_emptyObjectAllocatesLittle(t *testing.T) {
	var arg jobs.Arg
	var err error
	allocs := testing.AllocsPerRun(100, func() { err = arg.UnmarshalJSON([]byte("{}")) })
	if err != nil || allocs > 6 {
		t.Errorf("got %v allocations, %v; want at most 6", allocs, err)
	}
}
