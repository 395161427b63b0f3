package tier

import "testing"

// The test cache sees the variable only if it is read while a test runs.
func TestOf_readsEnvironmentOnEachCall(t *testing.T) {
	for value, want := range map[string]int{"": 1, "slow": 1, "1": 2} {
		t.Setenv("WORKMANAGER_E2E_LONG", value)
		if got := Of(1, 2); got != want {
			t.Errorf("WORKMANAGER_E2E_LONG=%s: Of(1, 2) = %d, want %d", value, got, want)
		}
	}
}

func TestRepeats(t *testing.T) {
	for value, want := range map[string]int{"": 1, "slow": 1, "1": 1, "soak": 2} {
		t.Setenv("WORKMANAGER_E2E_LONG", value)
		if got := Repeats(1, 2); got != want {
			t.Errorf("WORKMANAGER_E2E_LONG=%s: Repeats(1, 2) = %d, want %d", value, got, want)
		}
	}
}

// skipRecorder notes a skip instead of ending the test.
type skipRecorder struct {
	testing.TB
	isSkipped bool
}

func (r *skipRecorder) Skip(...any) { r.isSkipped = true }

func TestSetting_selectsTheTiers(t *testing.T) {
	runs := func(tier func(testing.TB)) bool {
		r := &skipRecorder{TB: t}
		tier(r)
		return !r.isSkipped
	}

	type tiers struct{ slow, long, soak bool }
	for value, want := range map[string]tiers{
		"":     {},
		"slow": {slow: true},
		"1":    {slow: true, long: true},
		"soak": {slow: true, long: true, soak: true},
	} {
		t.Setenv("WORKMANAGER_E2E_LONG", value)
		if got := (tiers{runs(Slow), runs(Long), runs(Soak)}); got != want {
			t.Errorf("WORKMANAGER_E2E_LONG=%s: got %+v, want %+v", value, got, want)
		}
	}
}
