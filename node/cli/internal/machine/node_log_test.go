package machine

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestLog_formatsDurationsAsStrings(t *testing.T) {
	var b bytes.Buffer
	slog.New(slog.NewJSONHandler(&b, logOptions(slog.LevelInfo))).Warn("cut off for too long", "timeout", 2*time.Second, "jobs", 3)
	if got := b.String(); !strings.Contains(got, `"timeout":"2s","jobs":3`) {
		t.Errorf("the log has %s", got)
	}
}
