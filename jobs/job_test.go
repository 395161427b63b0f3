package jobs

import "testing"

func TestView_failureTextExplainsAPurgedError(t *testing.T) {
	for stored, want := range map[string]string{"no such user": "no such user", "": "its error was purged"} {
		v := View{Job: Job{Rank: Failed, Err: stored}}
		if got := v.FailureText(); got != want {
			t.Errorf("error %q: got %q, want %q", stored, got, want)
		}
	}
}
