package wire_test

import (
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api/wire"
)

func TestTimings_keepTheirPositions(t *testing.T) {
	want := wire.Timings{nil, {Wait: time.Millisecond, Duration: time.Second}, nil, {}}
	if got, err := wire.ParseTimings(want.String()); err != nil || !reflect.DeepEqual(got, want) || got.At(len(want)) != nil {
		t.Errorf("%q: got %v, %v", want, got, err)
	}
}

func TestParseTimings_refusesMalformedValues(t *testing.T) {
	for _, header := range []string{"5", "-1+2", "1+2s", "1+99999999999999999"} {
		if _, err := wire.ParseTimings(header); jobs.CodeOf(err) != jobs.CodeMalformed {
			t.Errorf("%q: %v", header, err)
		}
	}
}
