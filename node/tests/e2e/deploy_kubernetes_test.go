//go:build linux

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

const (
	withClientEnv = "set -a; . keys/client.env; set +a; "
	podDomain     = ".workmanager-nodes.default.svc"

	// clusterDNSCache is the duration of a cluster's DNS cache, in seconds.
	clusterDNSCache = 30
)

// manualRollout returns the manual's rollout, with its wait scaled to a DNS cache of so many seconds.
func manualRollout(t *testing.T, cache int) string {
	scaled := fmt.Sprintf("dns_wait=$$(($1 * %d / %d))", cache, clusterDNSCache)
	return "ns=default\n" + regexp.MustCompile(`dns_wait=(\d+)`).ReplaceAllString(manualBlock(t, "caught_up"), scaled)
}

// submitGroup submits numbered jobs to the group $1 until the file stop exists, and lists them in $1.submitted.
const submitGroup = `for ((n = 1; ; n += 5)); do
	seq -f "$1 %.0f" $n $((n + 4)) | tee -a $1.submitted | split -l 1 - $1.job.
	if [ -e stop ]; then break; fi
	workmanager enqueue --node $2 --kind record --group $1 $1.job.*
done
workmanager enqueue --node $2 --kind record --group $1 $1.job.* --wait`

// testKubernetesRollout replaces both pods by the manual's commands, under load and with stale and slow DNS.
func testKubernetesRollout(t *testing.T, im *containerImage) {
	tier.Soak(t)
	t.Parallel()
	k := startKubernetes(t, im)
	k.dns.degrade(clusterDNSCache*time.Second, 600*time.Millisecond)
	k.onStop = func(old *container) {
		k.net.Both(old.host, k.shell.host, netsim.Rule{Cut: true}) // the address of a deleted pod drops packets
		for name, c := range k.running {
			k.net.Both(old.host, c.host, netsim.Rule{Cut: true})
			if !slices.Contains(k.dns.lookup(name+podDomain), c.host.IP) {
				t.Errorf("%s was deleted before clients could resolve %s", old.Name, name)
			}
		}
	}

	// Each node is the first choice of one worker and one client.
	const url0, url1 = "https://workmanager-0" + podDomain + ":5000", "https://workmanager-1" + podDomain + ":5000"
	groups := map[string]string{"first": url0 + "," + url1, "second": url1 + "," + url0}
	var checks []func()
	for group, nodes := range groups {
		k.shell.start(withClientEnv+`exec workmanager worker --node $1 --spot-notice=false --cores 2 --kind record="cat >>'$PWD/ran'; sleep 0.05"`, nodes)
		client := k.shell.start(withClientEnv+submitGroup, group, nodes)
		checks = append(checks, func() {
			k.wait(client, "")
			count := k.shell.output(`grep $1 ran | diff $1.submitted - >&2; wc -l <$1.submitted`, group)
			t.Logf("group %s: %s jobs ran once and in order", group, count)
		})
	}
	k.shell.await("grep -q first ran && grep -q second ran")
	k.run(manualRollout(t, clusterDNSCache))
	if k.started != 4 {
		t.Errorf("%d pods started, want 4", k.started)
	}
	k.shell.output("touch stop")
	for _, check := range checks {
		check()
	}

	// A split that ends with the cache may harm no job, so the pair must also rejoin if DNS never catches up.
	k.dns.degrade(time.Hour, 600*time.Millisecond)
	k.run("kubectl delete pod workmanager-0\n" + awaitSync)
}

// testKubernetesDisks replaces, enlarges and restores both disks by the manual's commands.
func testKubernetesDisks(t *testing.T, im *containerImage) {
	tier.Soak(t)
	t.Parallel()
	k := startKubernetes(t, im)
	const jobs = 50
	submit := withClientEnv + fmt.Sprintf("seq %d | split -l 1 - job.; workmanager enqueue job.* -n 5 --wait --node https://workmanager.default.svc:5000", jobs)
	k.shell.output(submit)

	// With empty disks, the jobs survive only if the rollout waits for each node to catch up.
	// The first new pod cannot reach its peer until the rollout has been told to wait.
	clear(k.disks)
	k.net.Both(k.running["workmanager-0"].host, k.nextHost, netsim.Rule{Cut: true})
	rollout := k.shell.start(manualRollout(t, 0))
	k.wait(rollout, "ServiceUnavailable")
	k.net.Heal()
	k.wait(rollout, "")
	checkCompletedInPods(k, jobs)

	k.run("sed -i s/20Gi/160Gi/ kubernetes.yaml\n" + manualBlock(t, "--cascade=orphan"))
	checkClaimsAreGrown(k)
	if k.started != 4 {
		t.Fatalf("%d pods started, want 4", k.started)
	}

	for _, name := range []string{"workmanager-0", "workmanager-1"} { // the restore gets the backup of pod 1
		k.running[name].checkModes(t)
		k.running[name].checkBackup(t, k.shell)
	}
	k.shell.output(submit) // the restore drops these jobs
	checkKubernetesRestore(k)
	checkCompletedInPods(k, jobs)
	checkClaimsAreGrown(k)
	for _, c := range k.running {
		c.stop(t)
	}
}

// checkKubernetesRestore restores queue.backup. Before that, a truncated copy must change nothing.
func checkKubernetesRestore(k *kubelet) {
	restore := manualBlock(k.t, "workmanager-restore")
	const getState = "kubectl get statefulset,pvc,pv -o json | jq '.items[] | .spec, .metadata.deletionTimestamp'"
	before := k.shell.output(getState)
	damaged := k.shell.start("mkdir damaged; cd damaged; head -c -100 ../queue.backup >queue.backup; ns=default; set +eu\n" + restore)
	if damaged.Wait(convergeTimeout) == 0 || k.shell.output(getState) != before {
		k.t.Fatalf("the restore continued with a damaged backup: %s", damaged.Out.String())
	}

	volumes := strings.Fields(k.shell.output("kubectl get pvc -o jsonpath='{.items[*].spec.volumeName}'"))
	k.run(restore + awaitSync)
	if got := k.shell.output(`kubectl get pv "$@" -o jsonpath='{.items[*].spec.persistentVolumeReclaimPolicy}'`, volumes...); got != "Retain Retain" {
		k.t.Errorf("the old volumes have the policies %q, want Retain", got)
	}

	const loseClaim = "kubectl scale statefulset workmanager --replicas=0; kubectl delete pvc data-workmanager-1\n"
	k.running["workmanager-0"].checkBackup(k.t, k.shell)
	k.run(loseClaim + restore + awaitSync)
}

func checkClaimsAreGrown(k *kubelet) {
	k.t.Helper()
	if got := k.shell.output("kubectl get pvc -o jsonpath='{.items[*].spec.resources.requests.storage}'"); got != "160Gi 160Gi" {
		k.t.Errorf("the claims request %q, want 160Gi each", got)
	}
}

func checkCompletedInPods(k *kubelet, want int) {
	k.t.Helper()
	for _, name := range []string{"workmanager-0", "workmanager-1"} {
		var st api.Status
		parseJSON(k.t, k.shell.output(withClientEnv+"workmanager status -o json --node https://"+name+podDomain+":5000"), &st)
		if st.Node != name || int(st.Completed) != want {
			k.t.Errorf("pod %s is node %s with %d completed jobs, want %d", name, st.Node, st.Completed, want)
		}
	}
}
