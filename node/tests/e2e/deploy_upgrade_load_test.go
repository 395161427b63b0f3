//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// loadPrograms has a submitter and a worker for each client. A submitter appends each acknowledged input to the file
// "submitted" until the file "stop" exists. A worker appends each input to the file "started".
var loadPrograms = map[string]string{
	"submit.sh": `for i in $(seq 5000); do
	[ ! -e stop ] || exit 0
	echo "go$i" | "$1" enqueue --kind go - >/dev/null || exit
	echo "go$i" >>submitted
	sleep 0.2
done`,
	"submit.py": `import os, time, workmanager
queue = workmanager.Client()
for i in range(50_000):
    if os.path.exists("stop"):
        break
    queue.submit("py", b"py%d\n" % i)
    with open("submitted", "a") as log:
        log.write(f"py{i}\n")
    time.sleep(0.02)`,
	"submit.mjs": `import { appendFileSync, existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Client } from "./workmanager.mjs";
const queue = new Client();
for (let i = 0; i < 50000 && !existsSync("stop"); i++) {
  await queue.submit("js", Buffer.from("js" + i + "\n"));
  appendFileSync("submitted", "js" + i + "\n");
  await setTimeout(20);
}
process.exit(0);`,
	"work.py": `import time, workmanager
def handle(job):
    with open("started", "ab") as log:
        log.write(job.input)
    time.sleep(0.05)
workmanager.Client().work("py", handle, concurrency=4)`,
	"work.mjs": `import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Client } from "./workmanager.mjs";
await new Client().work("js", (job) => { appendFileSync("started", job.input); return setTimeout(50, ""); }, { concurrency: 4 });`,
}

// The pair is upgraded and then rolled back, one node at a time. Agents wait through each stop and each start.
//
// Guarantee: deployment.
func TestUpgrade_clientsAndWorkersOfTheLastReleaseLoseAndRepeatNoJob(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3", "node")
	released, dir := buildCommit(t, lastRelease), t.TempDir()
	for name, text := range loadPrograms {
		harness.WriteText(t, filepath.Join(dir, name), text)
	}
	for extension := range interpreters {
		harness.WriteText(t, filepath.Join(dir, "workmanager"+extension), releasedLibrary(t, lastRelease, extension))
	}
	harness.WriteText(t, filepath.Join(dir, "started"), "")
	readLog := func(name string) []string {
		return slices.Sorted(strings.FieldsSeq(harness.ReadText(t, dir, name)))
	}

	p := idlePair(t, "--workers", "0")
	for _, n := range p.nodes() {
		n.binary = released
		n.up()
	}
	p.inStep()

	launch := func(argv ...string) *harness.Process {
		inDir := []string{"env", p.nodeVariable(), "sh", "-c", `cd "$0" && exec "$@"`, dir}
		return harness.Launch(t, strings.Join(argv[:2], " "), append(inDir, argv...)...)
	}
	launch(released, "worker", "--cores", "2", "--kind", "go=tee -a '"+filepath.Join(dir, "started")+"'")
	launch("python3", "work.py")
	launch("node", "work.mjs")
	submitters := []*harness.Process{launch("sh", "submit.sh", released), launch("python3", "submit.py"), launch("node", "submit.mjs")}

	agents := startAgents(t, dir, launch)

	awaitWork := func(at *harness.Node) {
		agents.answer(at)
		agents.submit(at)
		for _, kind := range []string{"go", "py", "js"} {
			count := func() int { return strings.Count(harness.ReadText(t, dir, "started"), kind) }
			want := count() + 3
			harness.Poll(t, harness.SyncTimeout, "more "+kind+" jobs start", func() string {
				if got := count(); got < want {
					return fmt.Sprint(got, " of ", want)
				}
				return ""
			})
		}
	}
	install := func(binary string) {
		for i, n := range p.nodes() {
			p.a.awaitStatus(http.StatusOK, "/readyz?sync=true")
			p.b.awaitStatus(http.StatusOK, "/readyz?sync=true")
			n.Stop()
			awaitWork(p.nodes()[1-i].Node)

			n.binary = binary
			n.up()
			n.awaitStatus(http.StatusOK, "/readyz?sync=true")
			awaitWork(n.Node)
		}
	}
	awaitWork(p.a.Node)
	install(harness.Binary)
	install(released)
	agents.answer(p.a.Node)

	harness.WriteText(t, filepath.Join(dir, "stop"), "")
	for _, submitter := range submitters {
		submitter.MustSucceed()
	}
	submitted := append(readLog("submitted"), agents.check()...)
	slices.Sort(submitted)
	total := len(submitted) + len(agents.inputs)
	for _, n := range p.nodes() {
		harness.Poll(t, convergeTimeout, "every job is completed at node "+n.label, func() string {
			if got := n.Status().AllKinds.Jobs; got.Completed != int64(total) {
				return fmt.Sprintf("%+v, want %d completed", got, total)
			}
			return ""
		})
	}
	if started := readLog("started"); !slices.Equal(started, submitted) {
		t.Errorf("%d starts of %d jobs:\n%v", len(started), len(submitted), started)
	}
}

// Guarantee: deployment.
func TestUpgrade_noJobRunsTwiceBesideARefusedPeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for release, commit := range map[string]string{"0.6.0": "ef5a8a64", "0.11.0": "72d05dab"} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			released := buildCommit(t, commit)
			p := idlePair(t, "--workers", "0")
			for _, n := range p.nodes() {
				n.binary = released
				n.up()
			}
			p.inStep()
			var ids []string
			for range 10 {
				ids = append(ids, p.b.SubmitBoth("pay"))
			}

			p.a.Stop()
			p.a.binary = ""
			p.a.launch()
			p.a.awaitStatus(http.StatusServiceUnavailable, "/readyz")
			if r := p.a.Must(http.StatusServiceUnavailable, "POST", "/v1/kinds/x/jobs", nil); !strings.Contains(string(r.Body), "stop node b, and upgrade it") {
				t.Errorf("a submit got %v, want the advice to upgrade node b", r)
			}
			for range ids {
				p.a.Must(http.StatusServiceUnavailable, "POST", "/v1/work/x", nil)
				lease, _ := p.b.Take("x", "lease=10m")
				p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("paid"))
			}

			p.b.Stop()
			p.a.awaitStatus(http.StatusOK, "/readyz")
			p.a.Must(http.StatusServiceUnavailable, "POST", "/v1/work/x", nil)

			p.b.binary = ""
			p.b.up()
			p.awaitRedundant()
			for _, id := range ids {
				p.a.AwaitOutput(id, "paid")
			}
		})
	}
}
