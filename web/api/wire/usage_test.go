package wire_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api/wire"
)

func TestUsages_keepTheirPositions(t *testing.T) {
	want := wire.Usages{{}, {CPUSeconds: 0.000123, MaxRSSBytes: 5 << 30, Host: "a, b+ü%", Slot: 2}, {}, {Host: "a, b+ü%", Slot: 1}, {Slot: 3}, {Host: "h2"}}
	if got, err := wire.ParseUsages(want.String()); err != nil || !slices.Equal(got, want) || got.At(len(want)) != (jobs.Usage{}) {
		t.Errorf("%q: got %v, %v", want, got, err)
	}
	if got, err := wire.ParseUsages("5, +7,+++h1"); err != nil || !slices.Equal(got, wire.Usages{{CPUSeconds: 5e-6}, {MaxRSSBytes: 7}, {Host: "h1"}}) {
		t.Errorf("with missing parts: got %v, %v", got, err)
	}
}

func TestUsages_invalidValuesAreNeverSent(t *testing.T) {
	all := wire.Usages{{CPUSeconds: math.NaN(), MaxRSSBytes: -1, Slot: jobs.MaxSlot + 1, Host: "\x1b\xff" + strings.Repeat("é", 99)}}
	want := jobs.Usage{Host: " \uFFFD" + strings.Repeat("é", 48)}
	if got, err := wire.ParseUsages(all.String()); err != nil || got.At(0) != want {
		t.Errorf("%q: got %v, %v", all, got, err)
	}
}

func TestParseUsages_refusesMalformedValues(t *testing.T) {
	for _, header := range []string{"1.5", "-1", "NaN", "1+99999999999999999", "1+2+1000001", "1+2+h1", "+++%1b", "+++%ff", "+++%", "+++" + strings.Repeat("h", 101)} {
		if _, err := wire.ParseUsages(header); jobs.CodeOf(err) != jobs.CodeMalformed {
			t.Errorf("%q: %v", header, err)
		}
	}
}
