package server_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"workmanager/web/api"
)

// taskRules are the TestOwners rules for program jobs: bob cannot lease alice's jobs, and to bob
// her leases look like unknown leases.
func taskRules(o *owners) map[string]func(t *testing.T, method, path string) {
	const kind, unknown = "secret", "0123456789abcdef0123456789abcdef"
	leased := sync.OnceValue(func() string {
		status, body := o.do("alice", "PUT", "/enqueue?kind="+kind, "alice's input")
		if status != http.StatusOK {
			o.t.Fatalf("a job of a kind: %d %s", status, body)
		}
		if status, body := o.do("bob", "POST", "/v1/work/"+kind, ""); status != http.StatusNoContent {
			o.t.Errorf("bob leases alice's job: %d %s", status, body)
		}
		status, head, body := o.ask("alice", "POST", "/v1/work/"+kind+"?lease=1h", "")
		if status != http.StatusOK || body != "alice's input" {
			o.t.Fatalf("alice leases her job: %d %s", status, body)
		}
		return head.Get(api.HeaderLease)
	})
	// Knowing the hash of alice's blob lets bob neither read nor attach it.
	contents := func(t *testing.T, method, path string) {
		for i, data := range []string{"alice's file", strings.Repeat("alice's large file", 1000)} {
			path, name := "/v1/contents/"+valueOf(data), func(sum string) string {
				return `{"kind":"bobs","files":[{"path":"stolen","sha512":"` + sum + `"}]}`
			}
			if status, body := o.do("alice", "PUT", path, data); status != http.StatusNoContent {
				t.Fatalf("alice's upload: %d %s", status, body)
			}
			if i == 0 { // also a blob attached to a job
				if status, body := o.do("alice", "POST", "/v1/jobs", name(valueOf(data)), "Content-Type", "application/json"); status != http.StatusCreated {
					t.Fatalf("alice's job: %d %s", status, body)
				}
			}
			for who, want := range map[string]int{"alice": http.StatusOK, "bob": http.StatusNotFound, "operator": http.StatusNotFound} {
				if status, _ := o.do(who, "HEAD", path, ""); status != want {
					t.Errorf("HEAD of alice's blob by %s: %d, want %d", who, status, want)
				}
			}
			none := valueOf("nobody's")
			status, body := o.do("bob", "POST", "/v1/jobs", name(valueOf(data)), "Content-Type", "application/json")
			_, nothing := o.do("bob", "POST", "/v1/jobs", name(none), "Content-Type", "application/json")
			if status != http.StatusUnprocessableEntity || !strings.Contains(body, "not_uploaded") || strings.ReplaceAll(body, valueOf(data)[:16], none[:16]) != nothing {
				t.Errorf("bob names alice's blob: %d %s, unknown: %s", status, body, nothing)
			}
			if status, body := o.do("bob", "PUT", path, "a guess"); status != http.StatusUnprocessableEntity {
				t.Errorf("bob sends other bytes: %d %s", status, body)
			}
		}
	}
	// The key of alice's job gives bob a job of his own.
	sameKey := func(t *testing.T, method, path string) {
		path = strings.Replace(path, "{kind}", "keyed", 1) + "?delay=1h"
		if strings.Contains(path, "/run") {
			path += "&wait=0"
		}
		locations := map[string]bool{}
		for _, who := range []string{"alice", "bob"} {
			_, head, _ := o.ask(who, method, path, "input", api.HeaderIdempotencyKey, "shared")
			locations[head.Get("Location")] = true
		}
		if len(locations) != 2 || locations[""] {
			t.Errorf("alice and bob get the jobs %v", locations)
		}
	}
	schedules := func(t *testing.T, _, _ string) { checkScheduleOwners(t, o) }
	rules := map[string]func(t *testing.T, method, path string){
		"POST /v1/work/{kind}": func(t *testing.T, method, path string) {
			leased()
		},
		"POST /v1/work": func(t *testing.T, method, path string) { // even with an identical input
			leased()
			o.do("alice", "PUT", "/enqueue?kind=another&run=r", "alice's input")
			for _, query := range []string{"", "?jobs=8"} {
				if status, body := o.do("bob", method, path+query, ""); status != http.StatusNoContent {
					t.Errorf("bob gets alice's job: %d %s", status, body)
				}
			}
			if status, body := o.do("alice", method, path, ""); status != http.StatusOK {
				t.Errorf("alice gets %d %s, want a job of hers", status, body)
			}
		},
		"POST /v1/kinds/{kind}/jobs":    sameKey,
		"POST /v1/kinds/{kind}/run":     sameKey,
		"GET /v1/kinds/{kind}/limit":    func(*testing.T, string, string) {}, // a limit is not about anybody's jobs
		"GET /v1/schedules":             schedules,
		"GET /v1/schedules/{name}":      schedules,
		"PUT /v1/schedules/{name}":      schedules,
		"POST /v1/schedules/{name}/run": schedules,
		"DELETE /v1/schedules/{name}":   schedules,
		"GET /v1/ended": func(t *testing.T, method, path string) {
			id := o.id(o.do("alice", "POST", "/v1/kinds/ended/jobs", "alice's input"))
			o.must("alice", "DELETE", "/v1/jobs/"+id, "")
			for who, want := range map[string]bool{"alice": true, "operator": true, "bob": false} {
				if _, body := o.must(who, method, path, ""); strings.Contains(body, id) != want {
					t.Errorf("the feed of %s: %s", who, body)
				}
			}
		},
		"HEAD /v1/contents/{sha512}": contents,
		"PUT /v1/contents/{sha512}":  contents,
		"GET /v1/leases/{ticket}/files/{sha512}": func(t *testing.T, method, path string) {
			ticket, sum := leased(), valueOf("alice's input")
			path = strings.Replace(path, "{sha512}", sum, 1)
			status, body := o.do("bob", method, strings.Replace(path, "{ticket}", ticket, 1), "")
			none, nothing := o.do("bob", method, strings.Replace(path, "{ticket}", unknown, 1), "")
			if status != http.StatusNotFound || none != status || body != nothing {
				t.Errorf("a file of alice's lease: %d %s, unknown lease: %d %s", status, body, none, nothing)
			}
		},
		"POST /v1/leases": func(t *testing.T, method, path string) {
			ticket := leased()
			_, body := o.do("bob", method, path, `{"lease":"`+ticket+`","output":"eA=="}`)
			_, nothing := o.do("bob", method, path, `{"lease":"`+unknown+`","output":"eA=="}`)
			if body != nothing || !strings.Contains(body, "not_found") {
				t.Errorf("bob reports on alice's job: %s, unknown lease: %s", body, nothing)
			}
		},
		"POST /v1/renewals": func(t *testing.T, method, path string) {
			tickets := `["` + leased() + `","` + unknown + `"]`
			for who, want := range map[string]string{"bob": tickets, "alice": `["` + unknown + `"]`} {
				if _, body := o.do(who, method, path+"?lease=1h", `{"leases":`+tickets+`}`, "Content-Type", "application/json"); !strings.Contains(body, `"refused":`+want) {
					t.Errorf("%s renews alice's lease and an unknown lease: %s", who, body)
				}
			}
		},
		"POST /v1/texts": func(t *testing.T, method, path string) {
			parts := `{"parts":[{"lease":"` + leased() + `","text":"hi"},{"lease":"` + unknown + `","text":"hi"}]}`
			for who, want := range map[string]string{"bob": "[-1,-1]", "alice": "[2,-1]"} {
				if _, body := o.do(who, method, path, parts, "Content-Type", "application/json"); !strings.Contains(body, want) {
					t.Errorf("%s sends text for alice's lease and an unknown lease: %s, want %s", who, body, want)
				}
			}
		},
		"POST /v1/jobs/raw": func(t *testing.T, method, path string) {
			sum := valueOf("alice's model")
			o.do("alice", "PUT", "/v1/contents/"+sum, "alice's model")
			for who, want := range map[string]string{"bob": "not_uploaded", "alice": `"owner":"alice"`} {
				if _, body := o.do(who, method, path, `{"kind":"raw","files":[{"path":"m","sha512":"`+sum+`"}]}`+"\ninput"); !strings.Contains(body, want) {
					t.Errorf("%s attaches alice's blob: %s, want %s", who, body, want)
				}
			}
		},
		"POST /v1/jobs/{id}/lease": func(t *testing.T, method, path string) {
			const none = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
			id := o.id(o.do("alice", "POST", "/v1/jobs?kind=a-third", "x", "Content-Type", "application/octet-stream"))
			status, body := o.do("bob", method, strings.Replace(path, "{id}", id, 1), "")
			if _, nothing := o.do("bob", method, strings.Replace(path, "{id}", none, 1), ""); status != http.StatusNotFound || strings.ReplaceAll(body, id, none) != nothing {
				t.Errorf("bob leases alice's job: %d %s, unknown: %s", status, body, nothing)
			}
		},
		"POST /v1/outputs/drop": func(t *testing.T, method, path string) {
			const none = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
			id := o.id(o.do("alice", "POST", "/v1/jobs?kind=with-output", "x", "Content-Type", "application/octet-stream"))
			_, lease, _ := o.ask("alice", "POST", "/v1/work/with-output?lease=1h", "")
			if status, body := o.do("alice", "PUT", "/v1/leases/"+lease.Get(api.HeaderLease), "alice's output"); status != http.StatusOK {
				t.Fatalf("alice's output: %d %s", status, body)
			}
			status, body := o.do("bob", method, path, `{"ids":["`+id+`"]}`, "Content-Type", "application/json")
			if missing, nothing := o.do("bob", method, path, `{"ids":["`+none+`"]}`, "Content-Type", "application/json"); status != http.StatusNotFound || status != missing || strings.ReplaceAll(body, id, none) != nothing {
				t.Errorf("bob drops alice's output: %d %s, unknown job: %d %s", status, body, missing, nothing)
			}
			if _, body := o.do("alice", "GET", "/v1/jobs/"+id+"/output", ""); body != "alice's output" {
				t.Errorf("alice's output, after bob: %s", body)
			}
		},
		"PUT /v1/run/{kind}": func(t *testing.T, method, path string) {
			leased()
			_, mine, _ := o.ask("bob", method, "/v1/run/"+kind+"?wait=1ms", "alice's input")
			if id := mine.Get(api.HeaderJob); id == "" {
				t.Errorf("bob's own job of that kind: %v, want one that waits", mine)
			}
		},
	}
	for _, pattern := range []string{"GET /v1/leases/{ticket}", "GET /v1/leases/{ticket}/input", "PUT /v1/leases/{ticket}", "POST /v1/leases/{ticket}", "DELETE /v1/leases/{ticket}", "PUT /v1/leases/{ticket}/stderr", "POST /v1/leases/{ticket}/log"} {
		rules[pattern] = func(t *testing.T, method, path string) {
			ticket := leased()
			status, body := o.do("bob", method, strings.Replace(path, "{ticket}", ticket, 1), "")
			none, nothing := o.do("bob", method, strings.Replace(path, "{ticket}", unknown, 1), "")
			if status < 400 || status != none || strings.ReplaceAll(body, ticket, "T") != strings.ReplaceAll(nothing, unknown, "T") {
				t.Errorf("alice's lease: %d %s, unknown lease: %d %s", status, body, none, nothing)
			}
			if status, body := o.do("alice", "GET", "/v1/leases/"+ticket, ""); status != http.StatusOK {
				t.Errorf("alice's lease, after bob: %d %s", status, body)
			}
		}
	}
	return rules
}
