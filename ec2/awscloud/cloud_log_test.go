package awscloud_test

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A node with a JSON log redirects package log. By default the SDK would write to stderr directly.
func TestAWS_warningsOfTheSDKGoToPackageLog(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", "yesterday")
		_, _ = io.WriteString(w, "<DescribeInstancesResponse/>") // the client reports a failure
	}))
	defer s.Close()
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	if _, err := awsAt(t, s.URL, awsConfig()).Instances(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(logged.String(), "Date header") {
		t.Errorf("the log has %q, want the SDK's warning about the Date header", logged.String())
	}
}
