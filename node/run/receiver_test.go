package run

import (
	"testing"

	"workmanager/node/run/journal"
)

func TestJudgeArrival(t *testing.T) {
	for _, tc := range []struct {
		name     string
		evidence arrivalEvidence
		keepsOld bool
		role     journal.Role
	}{
		{"a new name", arrivalEvidence{}, false, journal.Received},
		{"the job's earlier result", arrivalEvidence{old: ofSameJob}, false, journal.Received},
		{"a result of another command", arrivalEvidence{old: ofUnknown, isOwnName: true}, false, journal.Received},
		{"the user's file", arrivalEvidence{old: ofUnknown}, true, journal.Received},
		{"an input edited in place", arrivalEvidence{old: ofUnknown, isSent: true}, false, journal.Returned},
		{"another job's result", arrivalEvidence{old: ofOtherJob, isOwnName: true}, true, journal.Received},
		{"another job's equal result", arrivalEvidence{old: ofOtherJob, isSame: true}, false, journal.Returned},
		{"an input that another job has edited", arrivalEvidence{old: ofOtherJob, isSent: true}, true, journal.Returned},
	} {
		if v := judgeArrival(tc.evidence); (v.keepsOld != "") != tc.keepsOld || v.role != tc.role {
			t.Errorf("%s: got %+v", tc.name, v)
		}
	}
}

func TestContainsToken(t *testing.T) {
	for text, want := range map[string]bool{"a": true, "res/a.out": true, "x_a1": true, "all.csv": false, "data": false, "": false} {
		if got := containsToken(text, "a"); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}
