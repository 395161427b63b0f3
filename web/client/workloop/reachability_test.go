package workloop

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
)

func TestReachability_warnsOncePerChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Reachability{refusedAt: map[jobs.Code]time.Time{}}
		busy := jobs.Errorf(jobs.CodeBusy, "busy")
		for i, step := range []struct {
			pause, age time.Duration // the time before the result, and how long ago the call began
			err        error
			want       string
		}{
			{time.Second, 0, nil, ""},
			{time.Second, 0, busy, "failed"},
			{time.Second, 0, ErrUnreachable, "no node"},
			{time.Second, 0, ErrUnreachable, ""},
			{time.Second, 0, busy, ""},
			{time.Second, 0, jobs.Errorf(jobs.CodeStopping, "stopping"), "failed"},
			{time.Minute, 0, busy, "failed"},
			{time.Second, 0, nil, "again"},
			{time.Second, time.Minute, ErrUnreachable, ""},
			{time.Second, 0, nil, ""},
		} {
			time.Sleep(step.pause)
			var log strings.Builder
			r.Record(slog.New(slog.NewTextHandler(&log, nil)), time.Now().Add(-step.age), step.err)
			if got := log.String(); !strings.Contains(got, step.want) || step.want == "" && got != "" {
				t.Errorf("step %d logged %q, want %q", i, got, step.want)
			}
		}
	})
}

func TestSplitURLs(t *testing.T) {
	for in, want := range map[string][]string{
		" ,\r\n":                          nil,
		"\uFEFFa:1, b:2,\r\n":             {"a:1", "b:2"},
		"http://a\thttp://[::1]:2/":       {"http://a", "http://[::1]:2/"},
		"http://ann:x,y@a:1,":             {"http://ann:x,y@a:1"},
		"http://ann:x@a,http://ann:x@b":   {"http://ann:x@a", "http://ann:x@b"},
		"http://a:1 http://ann:x@b:2/api": {"http://a:1", "http://ann:x@b:2/api"},
	} {
		if got := SplitURLs([]string{in}); !slices.Equal(got, want) {
			t.Errorf("SplitURLs(%q) = %q, want %q", in, got, want)
		}
	}
}
