package doctor

import (
	"encoding/json"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/keys"
	"workmanager/node/service/status"
	"workmanager/web/api"
)

// Encrypted gossip is skipped without keys, and a stopped process is not reported as a firewall.
func TestCheckNodes_unresponsivePeer(t *testing.T) {
	tier.Long(t)                                    // waits for timeouts
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and never responds
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	for name, tc := range map[string]struct {
		keys string
		skip string
	}{
		"without_keys": {"", "encrypted gossip needs --keys"},
		"with_keys":    {t.TempDir(), "that node does not respond"},
	} {
		s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(api.Status{Node: "a", Now: time.Now(), Writable: true, Version: "1",
				Peer: api.PeerStatus{Session: "down", Node: "b", API: frozen.Addr().String(), Gossip: "127.0.0.1:1"}})
		}))
		ca := filepath.Join(t.TempDir(), "ca.crt")
		if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600); err != nil {
			t.Fatal(err)
		}
		d := newDoctor(Config{Timeout: 2 * time.Second, CA: ca, Keys: tc.keys})
		d.checkNodes(t.Context(), []string{s.URL}, "", nil)
		s.Close()
		var text strings.Builder
		for _, f := range d.findings {
			text.WriteString(f.State + " " + f.Check + ": " + f.What + " | " + f.Next + "\n")
		}
		for _, want := range []string{
			"ok port: the API at ", "fail port: b's API at " + frozen.Addr().String() + " accepts connections but does not respond within 2s | " + unresponsiveFix,
			"| " + unresponsiveFix, "skip port: gossip at 127.0.0.1:1: skipped: " + tc.skip,
		} {
			if !strings.Contains(text.String(), want) {
				t.Errorf("%s: findings lack %q:\n%s", name, want, &text)
			}
		}
		if strings.Contains(text.String(), "UDP") || strings.Contains(text.String(), "security group") {
			t.Errorf("%s: findings blame a firewall:\n%s", name, &text)
		}
	}
}

func TestCheckNodes_readsCAInAnyEncoding(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(api.Status{Node: "a", Now: time.Now(), Writable: true})
	}))
	defer s.Close()
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	utf16 := "\xFF\xFE" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
	for text, want := range map[string]string{"\uFEFF" + text: OK, utf16: OK, "none": Fail} {
		ca := filepath.Join(t.TempDir(), "ca.crt")
		if err := os.WriteFile(ca, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		d := newDoctor(Config{Timeout: time.Minute, CA: ca})
		d.checkNodes(t.Context(), []string{s.URL}, "", nil)
		i := slices.IndexFunc(d.findings, func(f Finding) bool { return f.Check == "certificate" })
		if i < 0 || d.findings[i].State != want || strings.Contains(d.findings[i].What, "nil") {
			t.Errorf("%.9q: %+v, want the certificate %s", text, d.findings, want)
		}
	}
}

func TestCheckNodes_skipsGossipWithoutKey(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	d := newDoctor(Config{Timeout: time.Minute, Keys: t.TempDir()})
	d.checkNodes(t.Context(), nil, "", []string{ln.Addr().String()})
	if len(d.findings) != 1 || d.findings[0].State != Skip || !strings.Contains(d.findings[0].What, "has no gossip.key") {
		t.Errorf("found %+v, want gossip skipped", d.findings)
	}
}

func TestCheckStatus_fixDependsOnWriteProblem(t *testing.T) {
	for name, tc := range map[string]struct{ code, next string }{
		"disk":  {"disk_full", "free disk space"},
		"limit": {"database_full", "free disk space"},
		"blobs": {"storage_fails", "check that the node's disk responds"},
		"twin":  {"duplicate_name", "stop one of the two"},
	} {
		d := &doctor{}
		d.checkStatus(api.Status{Node: "b", WriteProblemCode: tc.code, Peer: api.PeerStatus{Session: "down"}})
		if got := d.findings[0]; got.Check != "database" || got.State != Fail || !strings.HasPrefix(got.Next, tc.next) {
			t.Errorf("%s: %+v, want the fix %q", name, got, tc.next)
		}
	}
}

func TestCheckKeys_advisesNewKeysIfTheCAExpiresSoon(t *testing.T) {
	dir, now := filepath.Join(t.TempDir(), "keys"), time.Now()
	createdAt := now.Add(-keys.CATTL).AddDate(0, 0, 10)
	jobstest.Must(keys.Init(dir, []keys.Host{{Node: "a"}, {Node: "b"}}, keys.NodeTTL, createdAt, func(keys.Made) string { return "" }))
	jobstest.Must(keys.Renew(dir, nil, keys.NodeTTL, now))

	d := newDoctor(Config{Keys: filepath.Join(dir, "a")})
	d.checkKeys()
	var advice []string
	for _, f := range d.findings[1:] {
		advice = append(advice, f.Next)
	}
	s := api.Status{Writable: true, Peer: api.PeerStatus{Session: api.SessionNone}, Certificate: &api.CertificateStatus{DaysLeft: 9, CADaysLeft: 9}}
	for _, p := range status.Problems(&s, status.DefaultThresholds) {
		advice = append(advice, p.Advice)
	}

	if len(slices.Compact(advice)) != 1 || !strings.HasPrefix(advice[0], "create new keys") {
		t.Errorf("the advice is %q, want only new keys", advice)
	}
}

func TestCheckStatus_advisesOnSpace(t *testing.T) {
	for name, tc := range map[string]struct {
		status api.Status
		want   string
	}{
		"forecast":             {api.Status{SpaceWarning: &api.SpaceWarning{Advice: "enlarge"}}, "enlarge"},
		"free_pages_fill_disk": {api.Status{StoreBytes: 15 << 30, ReusableBytes: 12 << 30, DiskFreeBytes: 1 << 28}, shrinkFix},
		"no_room_for_backups":  {api.Status{StoreBytes: 12 << 30, ReusableBytes: 9 << 30, DiskFreeBytes: 4 << 30}, shrinkFix},
		"peer_has_everything":  {api.Status{StoreBytes: 15 << 30, ReusableBytes: 12 << 30, Peer: api.PeerStatus{InStep: true}}, refillFix},
		"room_for_backups":     {api.Status{StoreBytes: 9 << 30, ReusableBytes: 8 << 30, DiskFreeBytes: 7 << 30}, ""},
		"little_to_gain":       {api.Status{StoreBytes: 9 << 30, ReusableBytes: 1 << 20, DiskFreeBytes: 1 << 28}, ""},
	} {
		d, got := &doctor{}, ""
		tc.status.Writable = true
		d.checkStatus(tc.status)
		for _, f := range d.findings {
			if f.Check == "database" || f.Check == "history" {
				got += f.Next
			}
		}
		if got != tc.want {
			t.Errorf("%s: the fix is %q, want %q", name, got, tc.want)
		}
	}
}

func TestIsLoopbackName(t *testing.T) {
	for _, tc := range []struct {
		host, addr string
		want       bool
	}{
		{"box", "127.0.1.1:5000", true}, {"box", "10.0.0.1:5000", false}, {"localhost", "127.0.0.1:5000", false},
		{"127.0.0.1", "127.0.0.1:5000", false}, {"", "127.0.0.1:5000", false}, {"box", "[::1]:5000", true},
	} {
		if got := IsLoopbackName(tc.host, tc.addr); got != tc.want {
			t.Errorf("IsLoopbackName(%s, %s) = %t", tc.host, tc.addr, got)
		}
	}
}

func TestCheckStatus_reportsPause(t *testing.T) {
	for name, tc := range map[string]struct {
		fleet api.FleetStatus
		want  string
	}{
		"free plan, as a client": {api.FleetStatus{Paused: ec2.FreePlanAdvice, PausePublic: true}.Totals(), "--types c7i-flex.large"},
		"rejected, as a client":  {api.FleetStatus{Paused: "UnauthorizedOperation"}.Totals(), "an operator's token"},
		"rejected":               {api.FleetStatus{Paused: "UnauthorizedOperation"}, "UnauthorizedOperation"},
		"by an operator":         {api.FleetStatus{Paused: ec2.OperatorPause, PauseAsked: true}, "fleet resume"},
	} {
		d := &doctor{}
		d.checkStatus(api.Status{Writable: true, Fleet: tc.fleet})
		d.findings = slices.DeleteFunc(d.findings, func(f Finding) bool { return f.Check != "fleet" })
		if len(d.findings) != 1 || !strings.Contains(d.findings[0].What+d.findings[0].Next, tc.want) {
			t.Errorf("%s: found %+v, want %q", name, d.findings, tc.want)
		}
	}
}
