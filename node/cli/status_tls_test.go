package cli

import (
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/service"
	"workmanager/node/service/keys"
	"workmanager/node/tools/doctor"
	"workmanager/web/api"
)

// initKeys creates a pair's keys as of the given time, and returns their directory.
func initKeys(t *testing.T, at time.Time) string {
	dir := filepath.Join(t.TempDir(), "keys")
	hosts := []keys.Host{{Node: "a", Hosts: []string{"127.0.0.1"}}, {Node: "b", Hosts: []string{"127.0.0.1"}}}
	jobstest.Must(keys.Init(dir, hosts, keys.NodeTTL, at, func(keys.Made) string { return "" }))
	return dir
}

// serveWithKeys serves h with the certificate in a node's directory, and returns the URL.
func serveWithKeys(t *testing.T, dir string, h http.HandlerFunc, clientAuth tls.ClientAuthType) string {
	cert := jobstest.Must(tls.LoadX509KeyPair(filepath.Join(dir, keys.CertFile), filepath.Join(dir, keys.KeyFile)))
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: clientAuth}
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.URL
}

func serveHealthyStatus(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(api.Status{ // the client reports a failure
		Node: "b", Now: time.Now(), Writable: true,
		Peer: api.PeerStatus{Node: "a", Session: "sync", Heard: true, Complete: true, PeerComplete: true},
	})
}

// Guarantee: credentials.
func TestStatusCheck_judgesFailureOfTLSOrTokenAtEachAddress(t *testing.T) {
	defer func(d time.Duration) { service.OtherNodeWait = d }(service.OtherNodeWait)
	service.OtherNodeWait = time.Hour

	now := time.Now()
	dir := initKeys(t, now.AddDate(-2, 0, 0))
	serve := func(issuedAt time.Time, h http.HandlerFunc, clientAuth tls.ClientAuthType) string {
		jobstest.Must(keys.Renew(dir, nil, keys.NodeTTL, issuedAt))
		return serveWithKeys(t, filepath.Join(dir, "a"), h, clientAuth)
	}
	refuseToken := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = w.Write([]byte(`{"status":401,"code":"unauthorized","detail":"the token is unknown"}`))
	}
	plain := httptest.NewServer(http.HandlerFunc(serveHealthyStatus))
	defer plain.Close()

	urls := map[string]string{
		"healthy":   serve(now, serveHealthyStatus, tls.NoClientCert),
		"expired":   serve(now.AddDate(-2, 0, 0), serveHealthyStatus, tls.NoClientCert),
		"early":     serve(now.AddDate(0, 1, 0), serveHealthyStatus, tls.NoClientCert),
		"no-token":  serve(now, refuseToken, tls.NoClientCert),
		"tls-alert": serve(now, serveHealthyStatus, tls.RequireAnyClientCert),
		"other-ca":  serveWithKeys(t, filepath.Join(initKeys(t, now), "a"), serveHealthyStatus, tls.NoClientCert),
		"no-tls":    "https://" + plain.Listener.Addr().String(),
		"down":      "https://" + jobstest.ReserveAddr(t),
	}
	urls["no-https"] = strings.Replace(urls["healthy"], "https:", "http:", 1)

	for _, tc := range []struct{ nodes, args, state, problem string }{
		{"expired healthy", "", "CRITICAL", "init --renew"},
		{"healthy expired", "--min-nodes 2", "CRITICAL", "certificate expired on"},
		{"expired", "", "CRITICAL", "certificate expired on"},
		{"expired expired", "--min-nodes 2", "CRITICAL", "certificate expired on"},
		{"no-token expired", "", "CRITICAL", "certificate expired on"},
		{"early healthy", "", "WARNING", "not valid before"},
		{"no-token healthy", "--min-nodes 2", "WARNING", "the token is unknown"},
		{"other-ca healthy", "", "WARNING", "unknown authority"},
		{"tls-alert healthy", "", "WARNING", "certificate required"},
		{"no-tls healthy", "", "WARNING", "does not use TLS"},
		{"no-https healthy", "", "WARNING", "http://"},
		{"down healthy", "", "OK", ""},
		{"early", "", "UNKNOWN", "not valid before"},
		{"no-token", "", "UNKNOWN", "the token is unknown"},
	} {
		t.Run(tc.nodes, func(t *testing.T) {
			var nodes []string
			for name := range strings.FieldsSeq(tc.nodes) {
				nodes = append(nodes, urls[name])
			}
			check := func(format string) (int, string) {
				args := append([]string{"status", "--check", "--ca", filepath.Join(dir, keys.CAFile), "-o", format}, strings.Fields(tc.args)...)
				code, stdout, _ := liveNode(strings.Join(nodes, ",")).run(t, args...)
				return code, stdout
			}

			want := map[string]int{"OK": 0, "WARNING": 1, "CRITICAL": 2, "UNKNOWN": 3}[tc.state]
			code, line := check("table")
			if code != want || !strings.HasPrefix(line, tc.state+": ") || !strings.Contains(line, tc.problem) {
				t.Errorf("exit code %d and %q, want %s and %q", code, line, tc.state, tc.problem)
			}

			var h doctor.Health
			code, document := check("json")
			jobstest.Check(t, json.Unmarshal([]byte(document), &h))
			if code != want || h.Code != want || h.State != tc.state || !strings.Contains(strings.Join(h.Problems, "\n"), tc.problem) {
				t.Errorf("exit code %d and %s, want %s and %q", code, document, tc.state, tc.problem)
			}
		})
	}
}

func TestInvalidCertificate_remedyFitsTheCause(t *testing.T) {
	const renew, newKeys, clocks = "--renew", "create new keys", "clock"
	now := time.Now()
	for name, tc := range map[string]struct {
		createdAt, renewedAt time.Time
		want                 string
	}{
		"node expired":        {now.AddDate(-2, 0, 0), now.AddDate(-2, 0, 0), renew},
		"CA and node expired": {now.Add(-keys.CATTL - time.Hour), now.AddDate(0, -1, 0), newKeys},
		"not yet valid":       {now, now.AddDate(0, 1, 0), clocks},
	} {
		t.Run(name, func(t *testing.T) {
			dir := initKeys(t, tc.createdAt)
			jobstest.Must(keys.Renew(dir, nil, keys.NodeTTL, tc.renewedAt))
			nodeDir := filepath.Join(dir, "a")
			url := serveWithKeys(t, nodeDir, serveHealthyStatus, tls.NoClientCert)
			expect := func(what, text string) {
				if !strings.Contains(text, tc.want) || strings.Contains(text, renew) != (tc.want == renew) || strings.Contains(text, "--ca") {
					t.Errorf("%s: %q, want only the remedy %q", what, text, tc.want)
				}
			}

			_, _, stderr := liveNode(url).run(t, "status", "--ca", filepath.Join(dir, keys.CAFile))
			expect("status", stderr)

			failures := 0
			cfg := doctor.Config{Timeout: time.Minute, Keys: nodeDir, Nodes: []string{url}, Fleet: doctor.Fleet{Kind: "none"}}
			for _, f := range doctor.Run(t.Context(), cfg) {
				if f.State == doctor.Fail {
					failures++
					expect("doctor", f.What+": "+f.Next)
				}
			}
			if failures != 2 {
				t.Errorf("doctor has %d failures, want those of the directory and of the address", failures)
			}
		})
	}
}

func TestInit_refusesToRenewWithAnExpiredCA(t *testing.T) {
	dir := initKeys(t, time.Now().Add(-keys.CATTL-time.Hour))
	var stderr strings.Builder
	code := Main(t.Context(), []string{"workmanager", "init", "--out", dir, "--renew"}, nil, t.Output(), &stderr)
	if code == 0 || !strings.Contains(stderr.String(), "create new keys") {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
}
