//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/node/e2e/harness"
	"workmanager/node/e2e/netsim"
	"workmanager/web/api"
)

// testKubernetes applies the manifest to a real control plane, and replaces both pods and their disks by the
// manual's commands. The jobs survive only if those wait for each node to catch up.
func testKubernetes(t *testing.T, im *containerImage) {
	t.Parallel()
	harness.Need(t, true, "kubectl", "kube-apiserver", "kube-controller-manager", "etcd")
	network := netsim.New(t, 1)
	shell := newUserShell(t, network.Host(hostIP(1)))
	startControlPlane(shell)
	shell.output("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
	shell.output(`cp "$1" .; set -o pipefail`+"\n"+manualBlock(t, "kubernetes.yaml"), harness.RepoPath("scripts/container/kubernetes.yaml"))
	shell.output("kubectl wait --timeout=2m --for=jsonpath={.status.expectedPods}=2 poddisruptionbudget/workmanager") // though neither pod is ready

	k := &kubelet{t: t, shell: shell, image: im, net: network, hosts: filepath.Join(t.TempDir(), "hosts"), running: map[string]*container{}}
	k.nextHost = network.Host(hostIP(10))
	k.updateDNS()
	shell.useHosts(k.hosts)
	k.sync()
	const client = "set -a; . keys/client.env; set +a; "
	for name := range k.running {
		shell.await("kubectl get --raw /api/v1/namespaces/default/pods/https:" + name + ":5000/proxy/readyz?sync=true")
	}
	const jobs = 50
	shell.output(client + fmt.Sprintf("seq %d | split -l 1 - job.; workmanager enqueue job.* -n 5 --wait --node https://workmanager.default.svc:5000", jobs))

	// The first new pod cannot reach its peer until the rollout has been told to wait.
	network.Both(k.running["workmanager-0"].host, k.nextHost, netsim.Rule{Cut: true})
	heal := sync.OnceFunc(network.Heal)
	rollout := shell.start("ns=default\n" + manualBlock(t, "caught_up"))
	harness.PollSlowly(t, 2*convergeTimeout, "the rollout ends", func() string {
		k.sync()
		if strings.Contains(rollout.Log.String(), "ServiceUnavailable") {
			heal()
		}
		if rollout.Running() {
			return "it still runs: " + rollout.Log.String()
		}
		return ""
	})
	if rollout.Code != 0 || k.started != 4 {
		t.Fatalf("the rollout: exit code %d, %d pods started, want 0 and 4", rollout.Code, k.started)
	}
	for _, c := range k.running {
		var st api.Status
		parseJSON(t, shell.output(client+"workmanager status -o json --node https://"+c.Name+".workmanager-nodes.default.svc:5000"), &st)
		if st.Node != c.Name || st.Completed != jobs {
			t.Errorf("pod %s is node %s with %d completed jobs, want %d", c.Name, st.Node, st.Completed, jobs)
		}
		c.checkModes(t)
		c.checkBackup(t, shell)
	}
	for _, c := range k.running {
		c.stop(t)
	}
}

// startControlPlane starts Kubernetes without a scheduler and nodes on the shell's host, and points kubectl at it.
func startControlPlane(s *userShell) {
	s.t.Helper()
	s.env = append(s.env, "KUBECONFIG="+filepath.Join(s.dir, "kubeconfig"))
	s.output(`workmanager init --out pki --node api=127.0.0.1
		echo test,admin,admin,system:masters >tokens.csv
		kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority pki/ca.crt
		kubectl config set-credentials admin --token test
		kubectl config set-context test --cluster test --user admin
		kubectl config use-context test`)
	s.start("exec etcd --data-dir etcd")
	s.start(`exec kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address "$1" \
		--tls-cert-file pki/api/node.crt --tls-private-key-file pki/api/node.key --token-auth-file tokens.csv \
		--service-account-issuer test --service-account-key-file pki/api/node.crt --service-account-signing-key-file pki/api/node.key \
		--service-cluster-ip-range 10.96.0.0/24 --disable-admission-plugins ServiceAccount`, s.host.IP)
	s.await("kubectl get --raw /readyz && kubectl get namespace default")
	s.start("exec kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --controllers statefulset,disruption,endpoint")
}

// pod has the fields that kubelet implements.
type pod struct {
	Metadata struct{ Name, Namespace, DeletionTimestamp string }
	Spec     struct {
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
		Volumes                       []podVolume
		Containers                    [1]struct {
			Args []string
			Env  []struct {
				Name, Value string
				ValueFrom   struct{ FieldRef struct{ FieldPath string } }
			}
			Ports []struct {
				Name          string
				ContainerPort int
			}
			VolumeMounts []struct {
				Name, MountPath string
				ReadOnly        bool
			}
			StartupProbe, LivenessProbe, ReadinessProbe struct {
				HTTPGet struct{ Scheme, Port, Path string }
			}
		}
	}
}

type podVolume struct {
	Name   string
	Secret *struct {
		SecretName  string
		DefaultMode os.FileMode
	}
	PersistentVolumeClaim *struct{}
}

// kubelet stands in for the scheduler, the kubelet and the cluster's DNS. Every pod gets a new address and an empty disk.
type kubelet struct {
	t        *testing.T
	shell    *userShell
	image    *containerImage
	net      *netsim.Net
	hosts    string                // the DNS records, as /etc/hosts
	running  map[string]*container // by the pod's name
	started  int
	nextHost *netsim.Host // for the next pod
}

// sync stops the containers of deleted pods, and starts those of new pods.
func (k *kubelet) sync() {
	var pods struct{ Items []pod }
	parseJSON(k.t, k.shell.output("kubectl get pods -o json"), &pods)
	for _, p := range pods.Items {
		name := p.Metadata.Name
		switch {
		case p.Metadata.DeletionTimestamp != "":
			k.running[name].stop(k.t)
			delete(k.running, name)
			k.shell.output(`kubectl delete pod "$1" --force --wait=false`, name)
		case k.running[name] == nil:
			k.running[name] = k.start(&p)
		}
	}
}

// start runs a pod until its probes pass, and only then publishes its address.
func (k *kubelet) start(p *pod) *container {
	k.started++
	const binding = `{"apiVersion": "v1", "kind": "Binding", "metadata": {"name": %q}, "target": {"name": "test"}}`
	k.shell.output(`echo "$1" | kubectl create -f -`, fmt.Sprintf(binding, p.Metadata.Name))
	h := k.nextHost
	k.nextHost = k.net.Host(hostIP(10 + k.started))
	c := k.image.start(k.t, p.Metadata.Name, h, k.spec(p, h.IP))
	k.probe(p, c)
	status := fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %[1]q, "podIPs": [{"ip": %[1]q}], "conditions": [{"type": "Ready", "status": "True"}]}}`, h.IP)
	k.shell.output(`kubectl patch pod "$1" --subresource status --patch "$2"`, c.Name, status)
	for _, service := range []string{"workmanager", "workmanager-nodes"} {
		k.shell.await("kubectl get endpoints " + service + " -o json | grep -F '\"" + h.IP + "\"'")
	}
	k.updateDNS()
	return c
}

func (k *kubelet) spec(p *pod, ip string) containerSpec {
	security, c := p.Spec.SecurityContext, p.Spec.Containers[0]
	spec := containerSpec{
		user:   syscall.Credential{Uid: security.RunAsUser, Gid: security.RunAsGroup, Groups: []uint32{security.FSGroup}},
		grace:  time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second,
		mounts: []bindMount{{k.hosts, "/etc/hosts", true}},
		env: strings.Fields(`WORKMANAGER_SERVICE_HOST=10.96.0.7 WORKMANAGER_SERVICE_PORT=5000 WORKMANAGER_SERVICE_PORT_HTTPS=5000
			WORKMANAGER_PORT=tcp://10.96.0.7:5000 WORKMANAGER_PORT_5000_TCP=tcp://10.96.0.7:5000 WORKMANAGER_PORT_5000_TCP_PROTO=tcp
			WORKMANAGER_PORT_5000_TCP_PORT=5000 WORKMANAGER_PORT_5000_TCP_ADDR=10.96.0.7`),
	}
	fields := map[string]string{"metadata.name": p.Metadata.Name, "metadata.namespace": p.Metadata.Namespace, "status.podIP": ip}
	var references []string
	for _, e := range c.Env {
		value := e.Value + fields[e.ValueFrom.FieldRef.FieldPath]
		spec.env = append(spec.env, e.Name+"="+value)
		references = append(references, "$("+e.Name+")", value)
	}
	for _, arg := range c.Args {
		spec.args = append(spec.args, strings.NewReplacer(references...).Replace(arg))
	}
	dirs := map[string]string{}
	for _, v := range p.Spec.Volumes {
		dirs[v.Name] = k.newVolume(v, security.FSGroup)
	}
	for _, m := range c.VolumeMounts {
		spec.mounts = append(spec.mounts, bindMount{dirs[m.Name], m.MountPath, m.ReadOnly})
	}
	return spec
}

// newVolume returns a directory that belongs to root and to group.
func (k *kubelet) newVolume(v podVolume, group uint32) string {
	dir := k.t.TempDir()
	switch {
	case v.PersistentVolumeClaim != nil:
		harness.OutputIn(k.t, dir, "mkdir -m 700 lost+found")
	case v.Secret != nil:
		var secret struct{ Data map[string][]byte }
		parseJSON(k.t, k.shell.output(`kubectl get secret "$1" -o json`, v.Secret.SecretName), &secret)
		harness.OutputIn(k.t, dir, "mkdir -m 755 ..data")
		for name, data := range secret.Data {
			harness.WriteText(k.t, filepath.Join(dir, "..data", name), string(data))
			harness.OutputIn(k.t, dir, `chmod "$1" "..data/$2"; ln -s "..data/$2" .`, fmt.Sprintf("%o", v.Secret.DefaultMode|0o440), name)
		}
	}
	harness.OutputIn(k.t, dir, `chgrp -R "$1" .; chmod 2775 .`, fmt.Sprint(group))
	return dir
}

// probe waits until all probes of a pod pass.
func (k *kubelet) probe(p *pod, c *container) {
	spec := p.Spec.Containers[0]
	ports := map[string]int{}
	for _, port := range spec.Ports {
		ports[port.Name] = port.ContainerPort
	}
	transport := &http.Transport{DialContext: k.shell.host.Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	client := &http.Client{Transport: transport, Timeout: harness.UpTimeout}
	for _, get := range []struct{ Scheme, Port, Path string }{spec.StartupProbe.HTTPGet, spec.LivenessProbe.HTTPGet, spec.ReadinessProbe.HTTPGet} {
		url := fmt.Sprintf("%s://%s:%d%s", get.Scheme, c.host.IP, ports[get.Port], get.Path)
		harness.Poll(k.t, harness.UpTimeout, url, func() string {
			if !c.Running() {
				k.t.Fatalf("%s has exited", c.Name)
			}
			res, err := client.Get(url)
			if err != nil {
				return err.Error()
			}
			defer res.Body.Close()
			if res.StatusCode != http.StatusOK {
				return res.Status
			}
			return ""
		})
	}
}

// updateDNS gives a name to the endpoints of each service, and to those of its pods that have a host name in it.
func (k *kubelet) updateDNS() {
	const records = `{{range $e := .items}}{{range .subsets}}{{range .addresses}}
{{.ip}} {{$e.metadata.name}}.default.svc {{with .hostname}}{{.}}.{{$e.metadata.name}}.default.svc{{end}}{{end}}{{end}}{{end}}`
	text := k.shell.output(`kubectl get endpoints -o go-template="$1"`, records)
	if err := os.WriteFile(k.hosts, []byte(text+"\n"), 0o644); err != nil {
		k.t.Fatal(err)
	}
}
