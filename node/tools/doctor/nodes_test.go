package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/web/api"
)

// sudo drops the node's settings from the environment, so the default address may be the wrong one.
func TestRefusedFix_namesSettingsOfInstalledService(t *testing.T) {
	const addr = "127.0.0.1:5000"
	file := filepath.Join(t.TempDir(), "node.env")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct{ file, addr, want string }{
		{file, addr, "sudo sh -c 'set -a; . " + file + "; workmanager doctor'"},
		{file, "192.0.2.2:5000", "is the node running?"}, // the peer
		{file + ".missing", addr, "is the node running?"},
	} {
		d := newDoctor(Config{Nodes: []string{"http://" + addr}, SettingsFile: tc.file})
		if got := d.refusedFix(tc.addr); !strings.Contains(got, tc.want) {
			t.Errorf("%s at %s: got %q, want %q", tc.file, tc.addr, got, tc.want)
		}
	}
}

func TestCheckUpgradable_failsForAPairBeforeTheLastRelease(t *testing.T) {
	for _, tc := range []struct {
		release, session string
		wantFailure      bool
	}{
		{"", "sync", true},
		{"0.9.0", "sync", true},
		{"0.19.0", "down", true},
		{"0.19.0", api.SessionNone, false},
		{"0.20.0", "sync", false},
		{"1.0.0", "sync", false},
	} {
		d := newDoctor(Config{})
		d.checkUpgradable(api.Status{Node: "a", Release: tc.release, Peer: api.PeerStatus{Session: tc.session}})
		if got := len(d.findings) > 0; got != tc.wantFailure {
			t.Errorf("release %q, session %s: got %+v, want a failure: %t", tc.release, tc.session, d.findings, tc.wantFailure)
		}
	}
}
