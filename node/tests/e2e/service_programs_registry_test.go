//go:build linux

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// An enrolled worker gets the program version that the operator registered, and the client cannot
// override it.
func TestProgramJobs_workerGetsRegisteredVersion(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	ctx := t.Context()
	n, keys, clients := harness.StartClosedNode(t, "alice")
	alice := clients["alice"]
	token := func(role string) string {
		return strings.TrimSpace(harness.Command(t, "token", "create", "--keys", keys, "--role", role, "--name", "a-"+role).Out.String())
	}
	worker := &client.Client{URLs: alice.URLs, CAFile: alice.CAFile, Token: token("worker"), Worker: "w"}
	defer worker.Close()
	operator := token("operator")
	harness.Poll(t, harness.UpTimeout, "the node knows the tokens", func() string {
		harness.Pause(time.Second / 2) // unknown tokens are rate-limited
		return n.Answers(operator, "GET", "/v1/audit", 200)
	})
	says := func(token string, code int, want string, args ...string) {
		t.Helper()
		p := harness.Command(t, append(args, "--node", alice.URLs[0], "--ca", alice.CAFile, "--token", token)...)
		if said := p.Out.String() + p.Log.String(); p.Code != code || !strings.Contains(said, want) {
			t.Fatalf("%q: exit code %d, %s; want %d, %s", args, p.Code, said, code, want)
		}
	}
	script := func(text string) string {
		name := filepath.Join(t.TempDir(), "tool.sh")
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	submit := func(task client.Task) string {
		t.Helper()
		v, err := alice.Submit(ctx, task)
		if err != nil {
			t.Fatal(err)
		}
		return v.ID.String()
	}
	gets := func(c *client.Client, want string) {
		t.Helper()
		var got bytes.Buffer
		_, err := c.Work(ctx, "", client.WorkOptions{Has: client.Needs{Cores: 2}}, func(ctx context.Context, _ io.Reader, j client.Leased) (io.Reader, error) {
			fmt.Fprint(&got, j.Program, j.Args, j.Needs.Cores)
			return nil, j.ReadFile(ctx, j.Files[0], &got)
		})
		if err != nil || got.String() != want {
			t.Fatalf("the worker gets %q, want %q (%v)", &got, want, err)
		}
	}
	one, two := "#!/bin/sh\necho one\n", "#!/bin/sh\necho two\n"
	submit(client.Task{Kind: "tool", Args: []string{"x"}})
	gets(worker, "")
	says(alice.Token, 4, "operator", "program", "add", "tool", script(one))
	says(operator, 2, "save it with LF", "program", "add", "tool", script("#!/bin/sh\r\n"))
	for range 2 {
		says(operator, 0, "tool@1", "program", "add", "tool", script(one), "first")
	}
	gets(alice, "")
	gets(worker, "tool.sh[first x] 1"+one)
	says(operator, 1, "never changes", "program", "add", "tool@1", script(two))
	says(operator, 0, "tool@2", "program", "add", "tool", script(two), "--cores", "2")
	submit(client.Task{Kind: "tool"})
	submit(client.Task{Kind: "tool@1"})
	gets(worker, "tool.sh[] 2"+two)
	gets(worker, "tool.sh[first] 1"+one)
	says(alice.Token, 0, "tool@1\ntool@2\n", "program", "ls", "-o", "id")

	says(operator, 0, "tool@3", "program", "add", "tool", script(two), "--cores", "64")
	id := submit(client.Task{Kind: "tool"})
	gets(worker, "")
	says(alice.Token, 0, "needs 64 cores", "job", "explain", id)
	says(operator, 0, "tool@2", "program", "rm", "tool")
	says(operator, 6, "no program tool", "program", "rm", "tool")
	gets(worker, "")
	ops := &client.Client{URLs: alice.URLs, CAFile: alice.CAFile, Token: operator}
	defer ops.Close()
	if l, err := ops.Jobs(ctx, jobs.ListQuery{Limit: 100}); err != nil || len(l.Jobs) != 4 {
		t.Errorf("%d jobs are listed, want those 4 and no registration (%v)", len(l.Jobs), err)
	}
	r, err := n.AskAt(alice.URLs[0]+"/v1/audit", "GET", nil, "Authorization", "Bearer "+operator)
	if err != nil || !bytes.Contains(r.Body, []byte(`"register"`)) || !bytes.Contains(r.Body, []byte(`"unregister"`)) {
		t.Errorf("the audit log: %v, %v", r, err)
	}
}
