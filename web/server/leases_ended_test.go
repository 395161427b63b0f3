package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/node"
	"workmanager/web/api"
	"workmanager/web/server"
)

// TestLease_endedLeaseReadsAndChangesNothing calls every route of a lease after each way to end it.
//
// Guarantee: leases.
func TestLease_endedLeaseReadsAndChangesNothing(t *testing.T) {
	t.Parallel()
	const file = "alice's file"
	o := startServed(t, node.ClientsOwn)
	o.must("alice", "PUT", "/v1/contents/"+valueOf(file), file)
	job := `{"kind":"mail","files":[{"path":"f","sha512":"` + valueOf(file) + `"}]}` + "\nalice's input"
	lease := func() string {
		head, _ := o.must("mailer", "POST", "/v1/work/mail?lease=1h", "")
		return head.Get(api.HeaderLease)
	}
	giveBack := func(query string) func(id, ticket string) {
		return func(_, ticket string) { o.must("mailer", "DELETE", "/v1/leases/"+ticket+"?"+query, "first log") }
	}
	for name, end := range map[string]func(id, ticket string){
		"released":        giveBack("back=true"),
		"snoozed":         giveBack("back=true&retry_after=1h"),
		"failed":          giveBack("retry_after=1h"),
		"failed for good": giveBack("final=true"),
		"cancelled":       func(id, _ string) { o.must("alice", "DELETE", "/v1/jobs/"+id, "") },
		"failed, retried": func(id, ticket string) {
			giveBack("final=true")(id, ticket)
			o.must("alice", "POST", "/v1/jobs/"+id+"/retry", "")
		},
		"released, leased": func(id, ticket string) { giveBack("back=true")(id, ticket); lease() },
		"released, completed": func(id, ticket string) {
			giveBack("back=true")(id, ticket)
			o.must("mailer", "PUT", "/v1/leases/"+lease(), "right")
		},
	} {
		id := o.id(o.do("alice", "POST", "/v1/jobs/raw", job))
		ticket := lease()
		end(id, ticket)
		state := func() string {
			_, text := o.do("alice", "GET", "/v1/jobs/"+id, "")
			_, stderr := o.do("alice", "GET", "/v1/jobs/"+id+"/stderr", "")
			var j api.Job
			if err := json.Unmarshal([]byte(text), &j); err != nil {
				t.Fatal(err)
			}
			return fmt.Sprint(j.State, j.Attempts, len(j.Tries), j.Value, stderr)
		}
		before := state()
		for _, pattern := range server.New(server.Config{Limits: jobs.DefaultLimits()}).Patterns() {
			method, path, _ := strings.Cut(pattern, " ")
			body, media, refusal := "", "", `"code":"lease_ended"`
			switch {
			case path == "/v1/leases":
				body = `{"lease":"` + ticket + `","output":"eA==","stderr":"eA=="}`
			case path == "/v1/renewals":
				body, media, refusal = `{"leases":["`+ticket+`"]}`, "application/json", ticket
			case !strings.HasPrefix(path, "/v1/leases/"):
				continue
			case method == "PUT" || method == "DELETE":
				body = "second log"
			}
			path = strings.NewReplacer("{ticket}", ticket, "{sha512}", valueOf(file)).Replace(path)
			status, text := o.do("mailer", method, path, body, "Content-Type", media)
			if !strings.Contains(text, refusal) {
				t.Errorf("%s, %s: %d %s", name, pattern, status, text)
			}
			if after := state(); after != before {
				t.Fatalf("%s, %s: the job has changed from %s to %s", name, pattern, before, after)
			}
		}
		o.do("alice", "DELETE", "/v1/jobs/"+id, "")
	}
}

func TestLease_completedJobKeepsItsStderr(t *testing.T) {
	o := startServed(t, node.ClientsOwn)
	id := o.id(o.do("alice", "POST", "/v1/kinds/mail/jobs", "x"))
	head, _ := o.must("mailer", "POST", "/v1/work/mail", "")
	ticket := head.Get(api.HeaderLease)
	o.must("mailer", "PUT", "/v1/leases/"+ticket+"/stderr", "log")
	o.must("mailer", "PUT", "/v1/leases/"+ticket, "output")
	o.must("mailer", "POST", "/v1/leases", `{"lease":"`+ticket+`","output":"eA==","stderr":"eA=="}`)
	for _, route := range [][2]string{{"PUT", "/stderr"}, {"DELETE", ""}} {
		if status, text := o.do("mailer", route[0], "/v1/leases/"+ticket+route[1], "other"); status != http.StatusGone {
			t.Errorf("%v: %d %s", route, status, text)
		}
	}
	if _, stderr := o.must("alice", "GET", "/v1/jobs/"+id+"/stderr", ""); stderr != "log" {
		t.Errorf("stderr is %q", stderr)
	}
}

func TestLease_onlyTheOwnerReportsADeliveredOutput(t *testing.T) {
	o := startServed(t, node.ClientsAll)
	for _, owner := range []string{"alice", "operator"} {
		o.must(owner, "POST", "/v1/kinds/mail/jobs", "x")
		head, _ := o.must("mailer", "POST", "/v1/work/mail", "")
		report := fmt.Sprintf(`{"lease":%q,"delivered":{"sha512":%q,"bytes":%d}}`, head.Get(api.HeaderLease), valueOf("large"), int64(1)<<50)
		if _, text := o.must("mailer", "POST", "/v1/leases", report); !strings.Contains(text, "only from the job's owner") {
			t.Errorf("a job of %s, as mailer: %s", owner, text)
		}
		if _, text := o.must(owner, "POST", "/v1/leases", report); !strings.Contains(text, `"state":"completed"`) {
			t.Errorf("as %s: %s", owner, text)
		}
	}
}
