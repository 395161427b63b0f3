//go:build linux

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestCelery_channelsCarryCommandsAndEvents(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL("")).unittest("test_channels")
}

func TestCelery_revokesAcrossTokens(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := idleClosedPair(t)
	service := harness.Command(t, "token", "create", "--keys", p.keys, "--role", "client", "--name", "service",
		"--serves", "celery.celery", "--serves", "celery.service", "--serves", "celery-revoked", "--serves", "celery-control")
	site := newCelerySite(t, "WORKMANAGER_NODE=https://"+p.addr["a"], "WORKMANAGER_CA="+filepath.Join(p.keys, "ca.crt"),
		"WORKMANAGER_TOKEN="+p.made.Tokens["client"], "SITE_TOKEN_OPERATOR="+p.made.Tokens["operator"],
		"SITE_TOKEN_SERVICE="+strings.TrimSpace(service.Out.String()))

	p.flags = []string{"--workers", "0", "--min-retention", "1h"}
	p.a, p.b = p.up("a"), p.up("b")
	p.inStep()
	site.unittest("test_tokens")
	site.unittest("test_django")
}

func TestCelery_workerExecutesCommands(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	newCelerySite(t, "WORKMANAGER_NODE="+n.URL(""), "SITE_BINARY="+harness.Binary).unittest("test_commands")
}
