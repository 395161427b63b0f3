//go:build linux

package e2e

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// releaseWithoutHandlers is the last release without handler processes. Its clients cannot run as
// one, and its nodes ignore the fields of a handler program's row.
const releaseWithoutHandlers = "facb47ac"

func TestUpgrade_oldNodeKeepsAHandlerProgramAndNeverRunsIt(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutHandlers)
	s := newSite(t)
	restart := func(n *pairNode, binary string, flags ...string) {
		n.Stop()
		n.binary, n.flags = binary, flags
		s.start(n)
		s.awaitRedundant()
	}
	withHandlers := []string{"--fleet", "process", "--max-workers", "0", "--fleet-runs", "both"}
	restart(s.a, "", withHandlers...)
	s.b.Dir = t.TempDir() // the release cannot open the newer schema
	restart(s.b, released)
	expect := func(n *pairNode, token, method, path, body string, status int) harness.Reply {
		t.Helper()
		r, err := n.AskAt("https://"+n.Addr+path, method, strings.NewReader(body), "Authorization", "Bearer "+token, "Content-Type", "application/json")
		if err != nil || r.Status != status {
			t.Fatalf("node %s, %s %s: %v %v, want %d", n.label, method, path, r, err, status)
		}
		return r
	}
	expectProgram := func(n *pairNode, kind string) {
		t.Helper()
		var list api.ProgramList
		if s.read(n, "/v1/programs", &list); len(list.Programs) != 1 || list.Programs[0].Kind != kind {
			t.Fatalf("node %s lists %+v, want %s", n.label, list.Programs, kind)
		}
	}

	const registration = `{"command":["cat"],"serves":["thumb"],"as":"init"}`
	add := harness.LaunchBy(t, func(cmd *exec.Cmd) error {
		cmd.Env = append(cmd.Env, "WORKMANAGER_TOKEN="+s.tokens["operator"], "WORKMANAGER_CA="+filepath.Join(s.keys, "ca.crt"))
		return s.desk.Start(cmd)
	}, "program add", harness.Binary, "program", "add", "--node", "https://"+s.b.Addr, "--serves", "thumb", "--as", "init", "app", "cat")
	if code := add.Wait(harness.UpTimeout); code == 0 || !strings.Contains(add.Log.String(), "upgrade") {
		t.Errorf("program add at the old node: exit code %d, %s", code, add.Log.String())
	}
	expect(s.a, s.tokens["operator"], "PUT", "/v1/programs/app", registration, http.StatusOK)
	s.awaitRedundant()
	expectProgram(s.b, "#app@1")

	for _, kind := range []string{"app", "app@1", "thumb"} {
		expect(s.b, s.tokens["client"], "POST", "/v1/jobs", `{"kind":"`+kind+`"}`, http.StatusCreated)
	}
	expect(s.b, s.tokens["client"], "POST", "/v1/jobs", `{"kind":"#app"}`, http.StatusUnprocessableEntity)
	var worker api.EnrolResponse
	harness.Decode(t, expect(s.b, s.tokens["worker"], "POST", "/worker/enrol", `{"name":"w"}`, http.StatusOK), &worker)
	for _, path := range []string{"/v1/work", "/v1/work/app", "/v1/work/app@1", "/v1/work/thumb?as=init"} {
		expect(s.b, worker.Credential, "POST", path, "", http.StatusNoContent)
	}
	expect(s.b, worker.Credential, "POST", "/worker/handlers", "{}", http.StatusNotFound)
	expect(s.b, s.tokens["client"], "POST", "/v1/work/thumb?wait=30s", "", http.StatusOK)

	restart(s.b, "", withHandlers...)
	expectProgram(s.b, "app@1")
}
