package server_test

import (
	"fmt"
	"strings"
	"testing"

	"workmanager/node"
)

func TestHashJob_tooLargeDataNamesItsFlag(t *testing.T) {
	s := startNode(t, func(c *node.Config) { c.Limits.DataBytes = 10 })
	for _, tc := range []struct{ method, target, contentType, body string }{
		{"PUT", "/enqueue?iterations=1", "application/octet-stream", "%s"},
		{"PUT", "/enqueue?iterations=1", "application/x-www-form-urlencoded", "data=%s"},
		{"PUT", "/enqueue?iterations=1", "application/json", `{"data":%q}`},
		{"PUT", "/enqueue?iterations=1", "multipart/form-data; boundary=b", "--b\r\nContent-Disposition: form-data; name=\"data\"\r\n\r\n%s\r\n--b--\r\n"},
		{"POST", "/v1/jobs", "application/json", `{"iterations":1,"data":%q}`},
		{"POST", "/v1/jobs/batch", "application/x-ndjson", `{"iterations":1,"data":%q}`},
	} {
		body := fmt.Sprintf(tc.body, strings.Repeat("A", 40))
		a := s.do(tc.method, tc.target, strings.NewReader(body), "Content-Type: "+tc.contentType)
		if want := "--max-data-bytes limits a hash job's data to 10 bytes"; !strings.Contains(a.body, want) {
			t.Errorf("%s as %s: got %d %s, want %q", tc.target, tc.contentType, a.status, a.body, want)
		}
	}
}
