//go:build linux

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// operationsRecipe returns the commands below a heading of operations.md.
func operationsRecipe(t *testing.T, heading string) string {
	t.Helper()
	_, section, ok := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs/operations.md")), "# "+heading+"\n")
	if !ok {
		t.Fatalf("operations.md has no heading %q", heading)
	}
	return harness.CodeBlock.FindStringSubmatch(section)[3]
}

// runRecipe runs commands of the manual in dir, and returns their output.
func runRecipe(t *testing.T, dir, commands string) string {
	t.Helper()
	return harness.OutputIn(t, dir, `binary=$1; workmanager() { "$binary" "$@"; }; `+commands, harness.Binary)
}

// Guarantee: credentials.
func TestDocs_restoreDrillServesOnlyItsOperator(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir, addr := t.TempDir(), jobstest.ReserveAddr(t)
	id := harness.StartNode(t, filepath.Join(dir, "data"), nil, "--workers", "0").Enqueue("secret", 1)

	recipe := operationsRecipe(t, "Practise a restore")
	recipe = strings.NewReplacer("127.0.0.1:5009", addr, "127.0.0.1:7999", jobstest.ReserveAddr(t)).Replace(recipe)
	prepare, rest, _ := strings.Cut(recipe, "workmanager node ")
	flags, compare, _ := strings.Cut(rest, "\n")
	runRecipe(t, dir, prepare)
	drill := harness.Launch(t, "drill", "sh", "-c", `cd "$1" && exec "$2" node `+flags, "sh", dir, harness.Binary)
	drill.AwaitText("node runs")

	if out, err := (&harness.Node{Addr: addr, HTTP: &http.Client{}}).Ask("GET", "/v1/jobs/"+id, nil); err == nil && out.Status == http.StatusOK {
		t.Fatalf("any local user can read the backup's jobs: %v", out)
	}
	n := &harness.Node{Process: drill, Addr: addr, HTTP: harness.TLSClient(t, filepath.Join(dir, "drill-keys"))}
	token := strings.TrimSpace(harness.ReadText(t, dir, "drill.token"))
	for token, status := range map[string]int{"": http.StatusUnauthorized, token: http.StatusOK} {
		harness.Poll(t, harness.UpTimeout, "the drill checks tokens", func() string { return n.Answers(token, "GET", "/v1/jobs/"+id, status) })
	}
	runRecipe(t, dir, compare)

	for _, name := range []string{"drill", "drill.backup", "drill.token", "drill-keys/a/node.key"} {
		if mode := jobstest.Must(os.Stat(filepath.Join(dir, name))).Mode(); mode.Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v", name, mode)
		}
	}
}

// TestBlobs_skippedInARestoreAreFetchedFromThePeer shows that a node which keeps its peer gets its lost blobs back.
//
// Guarantee: lost-disks.
func TestDocs_pairReturnsToOneNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	p.a.up()
	p.b.up("--workers", "1")
	p.inStep()

	// Node b is the home of a result that nobody has consumed, and of an open job.
	done := p.b.Enqueue("done", 1000)
	p.b.Completed(done, harness.Chain("done", 1000))
	p.b.Stop()
	p.b.up()
	p.inStep()
	open := p.b.Enqueue("open", 1000)
	p.b.Must(http.StatusCreated, "POST", "/v1/kinds/mail/jobs", strings.NewReader("letter"))
	_, cursor := p.a.Results("")

	for _, n := range p.nodes() {
		harness.Poll(t, harness.SyncTimeout, n.label+" is in sync", func() string {
			if r, err := n.Ask("GET", "/readyz?sync=true", nil); err != nil || r.Status != http.StatusOK {
				return r.String()
			}
			return ""
		})
	}
	p.b.Stop()
	harness.PollSlowly(t, harness.SyncTimeout, "the warning links to the recipe", func() string {
		c := harness.Command(t, "doctor", "--node", p.a.URL(""), "-o", "table")
		if text := c.Out.String() + c.Log.String(); !strings.Contains(text, "/docs/operations#return-to-one-node") {
			return text
		}
		return ""
	})
	p.a.Stop()
	dir := filepath.Dir(p.a.Dir)
	runRecipe(t, dir, operationsRecipe(t, "Return to one node"))

	runRecipe(t, dir, "workmanager restore last.backup --data-dir paired")
	paired := harness.StartNode(t, filepath.Join(dir, "paired"), nil, "--workers", "0")
	if peer := paired.Status().Peer.Node; peer != "b" {
		t.Errorf("after a plain restore the peer is %q, want b", peer)
	}
	paired.Stop()

	n := harness.StartNode(t, filepath.Join(dir, "alone"), nil, "--workers", "1")
	n.Must(http.StatusOK, "GET", "/readyz?sync=true", nil)
	n.Completed(open, harness.Chain("open", 1000))
	if r := n.Must(http.StatusOK, "POST", "/v1/work/mail", nil); string(r.Body) != "letter" {
		t.Errorf("the program job has the input %q", r.Body)
	}
	if results, _ := n.Results(cursor); len(results) != 1 || results[0].ID != open {
		t.Errorf("the cursor continues with %+v, want only %s", results, open)
	}
	var consumed []api.Result
	harness.Decode(t, n.Must(http.StatusOK, "POST", "/pullCompleted?top=10&consume=true", nil), &consumed)
	if len(consumed) != 2 || !slices.ContainsFunc(consumed, func(r api.Result) bool { return r.Value == harness.Chain("done", 1000) }) {
		t.Errorf("a consuming pull delivers %+v, want the results of both jobs", consumed)
	}

	n.Stop()
	n = harness.StartNode(t, n.Dir, nil, "--retention", "1s")
	harness.PollSlowly(t, harness.SyncTimeout, "old jobs expire", func() string {
		if r, err := n.Ask("GET", "/v1/jobs/"+done, nil); err != nil || r.Status != http.StatusNotFound {
			return r.String()
		}
		return ""
	})
}
