package server_test

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server"
	"workmanager/web/server/auth"
)

// roleTokens accepts any token of the form ROLE.NAME.
type roleTokens struct{ auth.Keeper }

func (roleTokens) Identify(token string) (role, name string, ok bool) { return strings.Cut(token, ".") }
func (roleTokens) Tokens() bool                                       { return true }
func (roleTokens) Serves(string) []string                             { return nil }
func (roleTokens) FleetWorker(string) string                          { return "" }

func TestStatusAndMetrics_doNotNameOtherClientsWork(t *testing.T) {
	st := busyStatus()
	st.FailingSchedules = []api.FailingSchedule{{Owner: "alice", Name: "alice-nightly"}, {Owner: "bob", Name: "hourly"}}
	st.Kinds = []api.KindStatus{{Kind: "alice-kind", Queued: 1}}
	st.Pauses = []api.Pause{{Kind: "alice-kind"}}
	st.Failures.Groups = []api.FailureGroup{{Error: "alice-error"}}
	st.Stranded = []api.Stranded{{Program: "alice-kind@1"}}
	st.WorkerList[0].Name = "alice-worker"
	st.Content = &api.ContentStatus{Bytes: 137}
	srv := server.NewWithStubs(server.Config{Status: fixedStatus{status: st}, Keeper: roleTokens{}, Limits: jobs.DefaultLimits()})
	read := func(token, path string) string {
		return body(t, get(srv, "GET", path, "Authorization", "Bearer "+token))
	}

	for _, path := range []string{"/metrics", "/status", "/v1/status"} {
		if text := read("client.bob", path); strings.Contains(text, "alice") || !strings.Contains(text, "hourly") {
			t.Errorf("%s must show bob only his own names: %s", path, grep(text, "alice"))
		}
	}
	const ofAlice = `workmanager_schedule_failing{owner="alice",schedule="alice-nightly"} 1`
	for _, c := range []struct{ token, sample string }{
		{"client.bob", `workmanager_schedule_failing{owner="",schedule=""} 1`},
		{"client.bob", "workmanager_content_bytes 137"},
		{"client.bob", "workmanager_leases 6"},
		{"client.alice", ofAlice},
		{"operator.root", ofAlice},
	} {
		if !strings.Contains(read(c.token, "/metrics"), c.sample+"\n") {
			t.Errorf("%s does not get %s", c.token, c.sample)
		}
	}
}
