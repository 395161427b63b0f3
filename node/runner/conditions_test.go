package runner

import (
	"strings"
	"testing"
	"time"
)

func TestParseLoad(t *testing.T) {
	for text, want := range map[string]float64{"3": 3, "1.5": 1.5, "50%": 4, "+1": 9, "-2": 6, "-25%": 6, "0": 0.01, "-99": 0.01, "": 0, "NaN": 0, "Inf": 0, "%": 0} {
		if got, err := ParseLoad(text, 8); got != want || (err != nil) != (want == 0) {
			t.Errorf("ParseLoad(%q) = %v, %v, want %v", text, got, err, want)
		}
	}
}

func TestConditions_obstacle(t *testing.T) {
	young, old := time.Duration(0), time.Minute
	for _, tc := range []struct {
		Conditions
		usage
		ages []time.Duration
		want string
	}{
		{Conditions{MaxLoad: 2}, usage{runnable: 1}, []time.Duration{old}, ""},
		{Conditions{MaxLoad: 2}, usage{runnable: 2}, nil, "--load"},
		{Conditions{MaxLoad: 2}, usage{}, []time.Duration{young, young}, "--load"},
		{Conditions{MinFree: 10}, usage{available: 25, total: 99}, []time.Duration{young, old}, ""},
		{Conditions{MinFree: 10}, usage{available: 25, total: 99}, []time.Duration{young, young}, "--memfree"},
		{Conditions{MinFree: 100}, usage{available: 25, total: 99}, nil, "more than this machine's"},
	} {
		if got := tc.blockReason(tc.usage, tc.ages); !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}
