package server_test

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"workmanager/node"
)

// BenchmarkBatchJobs measures what a node spends on the batches of the client libraries, from the handler to
// the disk. One operation is 16 jobs with inputs of 200 bytes.
func BenchmarkBatchJobs(b *testing.B) {
	const lines = 16
	for _, reply := range []string{"representation", "minimal"} {
		b.Run(reply, func(b *testing.B) {
			h := startBare(b, unwrapped, func(c *node.Config) { c.Workers = 0 }).node.Handler()
			var body bytes.Buffer
			var input [200]byte
			b.ReportAllocs()
			start := cpuTime(b)
			for batch := 0; b.Loop(); batch++ {
				for line := range lines {
					_, _ = rand.Read(input[:]) // never fails
					key := fmt.Sprintf("019b76da-a800-7000-8000-%012x", batch*lines+line)
					fmt.Fprintf(&body, `{"kind":"mail","key":"%s","data":"%s"}`+"\n", key, base64.StdEncoding.EncodeToString(input[:]))
				}
				r := httptest.NewRequest("POST", "http://127.0.0.1"+jobsBatch, &body)
				r.RemoteAddr = "127.0.0.1:1" // not rate limited
				r.Header.Set("Prefer", "return="+reply)
				w := httptest.NewRecorder()
				h.ServeHTTP(w, r)
				if w.Code != http.StatusOK || bytes.Count(w.Body.Bytes(), []byte(`"job":`)) != lines {
					b.Fatalf("status %d: %s", w.Code, w.Body)
				}
			}
			b.ReportMetric(float64(cpuTime(b)-start)/float64(b.N*lines), "cpu-ns/job")
		})
	}
}

// cpuTime returns the user and system time of this process.
func cpuTime(tb testing.TB) time.Duration {
	tb.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
