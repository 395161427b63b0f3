//go:build linux

package e2e

import (
	"crypto/rand"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestWorker_defaultNameIsTheFirstFreeOne(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "unshare", "hostname")
	host := "host" + strings.ToLower(rand.Text()) // no worker of another test has this name
	n, keys, clients := harness.StartClosedNode(t, "ann")
	start := func(token string, flags ...string) *harness.Process {
		argv := []string{
			"unshare", "--uts", "sh", "-c", `hostname "$0" && exec "$@"`, host, harness.Binary, "worker", "--cores", "1",
			"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", token, "--log-format", "text",
		}
		return harness.Launch(t, "worker", append(argv, flags...)...)
	}
	startNamed := func(want string) *harness.Process {
		w := start(clients["ann"].Token, "--kind", "k=cat")
		w.AwaitText("worker=" + want + " ")
		return w
	}

	startNamed(host)
	second := startNamed(host + "-2")
	second.Signal(syscall.SIGKILL)
	second.Wait(harness.DownTimeout)
	startNamed(host + "-2")

	bound := harness.Command(t, "token", "create", "--keys", keys, "--role", "worker", "--name", "lab", "--worker", host)
	bound.MustSucceed()
	token := strings.TrimSpace(bound.Out.String())
	harness.Poll(t, harness.UpTimeout, "the node knows the token", func() string {
		return n.Answers(token, "POST", "/v1/work/k", 403)
	})
	start(token, "--programs").AwaitText("continuing as with --registered")
}
