package server_test

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node"
	"workmanager/node/service/keys"
	"workmanager/web/api"
	"workmanager/web/server"
)

// startServed returns a node where the client mailer serves the kind mail. The token "namesake" has
// the same name and serves nothing. The token "monitor" has that role.
func startServed(t *testing.T, clients string) *owners {
	tokens := map[string]string{}
	o := startOwners(t, clients, func(cfg *node.Config) {
		var err error
		if _, tokens["monitor"], err = keys.CreateToken(filepath.Dir(cfg.Keys.Dir), keys.Monitor, "alice", 0, time.Now()); err != nil { // a client's name gives it nothing
			t.Fatal(err)
		}
		for who, kinds := range map[string][]string{"mailer": {"sms", "mail"}, "namesake": nil} {
			if _, tokens[who], err = keys.CreateToken(filepath.Dir(cfg.Keys.Dir), keys.Client, "mailer", 0, time.Now(), keys.Serving(kinds)); err != nil {
				t.Fatal(err)
			}
		}
	})
	maps.Copy(o.tokens, tokens)
	return o
}

func TestServes_usesEveryLeaseRoute(t *testing.T) {
	const input, file = "alice's input", "alice's file"
	o := startServed(t, node.ClientsOwn)
	o.must("alice", "PUT", "/v1/contents/"+valueOf(file), file)
	job := `{"kind":"mail","files":[{"path":"f","sha512":"` + valueOf(file) + `"}]}` + "\n" + input
	for _, pattern := range server.New(server.Config{Limits: jobs.DefaultLimits()}).Patterns() {
		method, path, _ := strings.Cut(pattern, " ")
		if !strings.HasPrefix(path, "/v1/leases") && path != "/v1/renewals" && path != "/v1/texts" {
			continue
		}
		id := o.id(o.do("alice", "POST", "/v1/jobs/raw", job))
		head, got := o.must("mailer", "POST", "/v1/work/mail", "")
		if got != input {
			t.Fatalf("the leased input is %q", got)
		}
		ticket := head.Get(api.HeaderLease)
		body := map[string]string{"/v1/leases": `{"lease":"` + ticket + `","output":"eA=="}`, "/v1/renewals": `{"leases":["` + ticket + `"]}`, "/v1/leases/{ticket}/log": "{}",
			"/v1/texts": `{"parts":[{"lease":"` + ticket + `","text":"hi"}]}`}[path]
		path = strings.NewReplacer("{ticket}", ticket, "{sha512}", valueOf(file)).Replace(path)
		for _, who := range []string{"namesake", "mailer"} {
			media := map[bool]string{true: "application/json"}[path == "/v1/renewals" || path == "/v1/texts" || body == "{}"]
			status, text := o.do(who, method, path, body, "Content-Type", media)
			isRefused := status/100 != 2 || strings.Contains(text, `"error":{`) || strings.Contains(text, `"refused":["`) || strings.Contains(text, "[-1]")
			if isRefused != (who == "namesake") {
				t.Errorf("%s as %s: %d %s", pattern, who, status, text)
			}
		}
		o.must("alice", "DELETE", "/v1/jobs/"+id, "")
	}
	o.must("bob", "POST", "/v1/kinds/mail/jobs", "x")
	if _, batch := o.must("mailer", "POST", "/v1/work/mail?jobs=2", ""); !strings.Contains(batch, `"input":"eA=="`) {
		t.Errorf("the batch lacks bob's input: %s", batch)
	}
}

// Guarantee: credentials.
func TestServes_grantsNothingElse(t *testing.T) {
	t.Parallel()
	for _, clients := range []string{node.ClientsOwn, node.ClientsAll} {
		o := startServed(t, clients)
		ended := o.id(o.do("alice", "POST", "/v1/kinds/mail/jobs?run=r", "x"))
		o.must("alice", "DELETE", "/v1/jobs/"+ended, "")
		o.must("alice", "POST", "/v1/kinds/other/jobs", "x")
		head, _ := o.must("alice", "POST", "/v1/kinds/other/jobs?lease=1h", "x")
		for _, pattern := range server.New(server.Config{Limits: jobs.DefaultLimits()}).Patterns() {
			method, path, _ := strings.Cut(pattern, " ")
			if !strings.HasPrefix(path, "/v1/") && path != "/pullCompleted" || path == "/v1/events" || strings.Contains(path, "/run") && method != "GET" {
				continue // not the API, or a request that waits
			}
			id := o.id(o.do("alice", "POST", "/v1/kinds/mail/jobs?run=r", "x"))
			path = strings.NewReplacer("{id}", id, "{kind}", "other", "{ticket}", head.Get(api.HeaderLease), "{sha512}", valueOf("x")).Replace(path)
			for _, query := range []string{"", "?kind=mail"} {
				if method == "POST" && (path == "/v1/jobs" || path == "/v1/kinds/other/jobs") {
					continue // would add a job of the caller's own
				}
				status, text := o.do("mailer", method, path+query, "")
				want, _ := o.do("namesake", method, path+query, "")
				isLeak := clients == node.ClientsOwn && strings.Contains(text, `"owner":"alice"`)
				if isLeak || status != want {
					t.Errorf("--clients %s, %s%s: %d %.300s; without serves %d", clients, pattern, query, status, text, want)
				}
			}
			if _, job := o.must("alice", "GET", "/v1/jobs/"+id, ""); strings.Contains(job, `"leased"`) {
				t.Errorf("--clients %s, %s has leased alice's job", clients, pattern)
			}
		}
	}
}
