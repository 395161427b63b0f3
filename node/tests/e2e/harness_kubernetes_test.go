//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
)

// startKubernetes applies the manifest to a real control plane by the manual's commands, and waits for the pair.
func startKubernetes(t *testing.T, im *containerImage) *kubelet {
	harness.Need(t, true, "kubectl", "kube-apiserver", "kube-controller-manager", "etcd", "jq")
	network := netsim.New(t, 1)
	shell := newUserShell(t, network.Host(hostIP(1)))
	k := &kubelet{t: t, shell: shell, image: im, net: network, running: map[string]*container{}, disks: map[string]string{}}
	k.nextHost = network.Host(hostIP(10))
	k.dns = startDNS(t, shell.host)
	shell.useResolver(k.dns.resolvConf)
	startControlPlane(shell)
	shell.output(createVolumes)
	shell.output("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
	shell.output(`cp "$1" .; set -o pipefail`+"\n"+manualBlock(t, "kubernetes.yaml"), jobstest.Path("scripts/container/kubernetes.yaml"))
	shell.output("kubectl wait --timeout=2m --for=jsonpath={.status.expectedPods}=2 poddisruptionbudget/workmanager") // though neither pod is ready
	k.run(awaitSync)
	return k
}

const awaitSync = `for i in 0 1; do
	until kubectl get --raw "/api/v1/namespaces/default/pods/https:workmanager-$i:5000/proxy/readyz?sync=true"; do sleep 1; done
done`

// createVolumes stands in for a provisioner.
const createVolumes = `jq -n '
	{apiVersion: "storage.k8s.io/v1", kind: "StorageClass", provisioner: "test", allowVolumeExpansion: true,
		metadata: {name: "test", annotations: {"storageclass.kubernetes.io/is-default-class": "true"}}},
	("volume-\(range(6))" | {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: .}, spec: {
		storageClassName: "test", capacity: {storage: "1Ti"}, accessModes: ["ReadWriteOnce"],
		persistentVolumeReclaimPolicy: "Delete", csi: {driver: "test", volumeHandle: .}}})' | kubectl create -f -`

// attachShim replaces 'kubectl -n NAMESPACE attach -i POD', which needs a real kubelet. It saves stdin as POD.stdin.
const attachShim = `kubectl() {
	if [ "${3-} ${4-}" = "attach -i" ]; then cat >stdin && mv stdin "$5.stdin"; else command kubectl "$@"; fi
}
`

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
	s.start(`exec kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
		--controllers statefulset,disruption,endpoint,garbagecollector,persistentvolume-binder,pvc-protection`)
}

// pod has the fields that kubelet implements.
type pod struct {
	Metadata struct{ Name, Namespace, DeletionTimestamp string }
	Status   struct{ Phase string }
	Spec     struct {
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
		Volumes                       []podVolume
		Containers                    [1]struct {
			Stdin, StdinOnce bool
			Args             []string
			Env              []struct {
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
	PersistentVolumeClaim *struct{ ClaimName string }
}

// kubelet stands in for the scheduler, the kubelet and the cluster's DNS. Every pod gets a new address.
type kubelet struct {
	t        *testing.T
	shell    *userShell
	image    *containerImage
	net      *netsim.Net
	dns      *dnsServer
	disks    map[string]string     // directories, by the claim's UID
	onStop   func(*container)      // optional
	running  map[string]*container // by the pod's name
	started  int
	nextHost *netsim.Host // for the next pod
}

// run runs a script that must succeed, and the pods meanwhile.
func (k *kubelet) run(script string) {
	k.t.Helper()
	k.wait(k.shell.start("ns=default\n"+attachShim+script), "")
}

// wait runs the pods until p succeeds, or until its stderr contains a nonempty text.
func (k *kubelet) wait(p *harness.Process, text string) {
	k.t.Helper()
	harness.PollEvery(k.t, time.Second/2, 2*convergeTimeout, "the commands end", func() string {
		k.sync()
		if text != "" && strings.Contains(p.Log.String(), text) {
			return ""
		}
		if p.Running() {
			return "they still run: " + p.Log.String()
		}
		if p.Code != 0 {
			k.t.Fatalf("exit code %d: %s", p.Code, p.Log.String())
		}
		return ""
	})
}

// sync stops the containers of deleted pods, and starts those of new pods.
func (k *kubelet) sync() {
	var pods struct{ Items []pod }
	parseJSON(k.t, k.shell.output("kubectl get pods -o json"), &pods)
	for _, p := range pods.Items {
		name := p.Metadata.Name
		switch {
		case p.Metadata.DeletionTimestamp != "":
			k.stop(name)
		case p.Spec.Containers[0].Stdin:
			k.syncAttached(&p)
		case k.running[name] == nil:
			k.running[name] = k.start(&p)
		}
	}
}

func (k *kubelet) stop(name string) {
	if c := k.running[name]; c != nil {
		c.stop(k.t)
		delete(k.running, name)
		if k.onStop != nil {
			k.onStop(c)
		}
	}
	k.shell.output(`kubectl delete pod "$1" --force --wait=false --ignore-not-found`, name)
	k.updateDNS(time.Now())
}

// syncAttached runs a pod to completion once attachShim has saved its stdin.
func (k *kubelet) syncAttached(p *pod) {
	name := p.Metadata.Name
	if p.Status.Phase == "Pending" {
		k.setStatus(name, `{"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}`)
	}
	stdin, err := os.Open(filepath.Join(k.shell.dir, name+".stdin"))
	if err != nil {
		return
	}
	defer os.Remove(stdin.Name())
	defer stdin.Close()
	if c := p.Spec.Containers[0]; !c.StdinOnce || c.ReadinessProbe.HTTPGet.Path != "" {
		k.t.Fatalf("%s needs stdinOnce to see the end of its input, and cannot pass a probe", name)
	}
	h := k.newHost()
	spec := k.spec(p, h.IP)
	spec.stdin = stdin
	if c := k.image.start(k.t, name, h, spec); c.Wait(convergeTimeout) != 0 {
		k.t.Fatalf("%s: exit code %d: %s", name, c.Code, c.Log.String())
	}
	k.setStatus(name, `{"phase": "Succeeded"}`)
}

func (k *kubelet) setStatus(name, status string) {
	k.shell.output(`kubectl patch pod "$1" --subresource status --patch "$2"`, name, `{"status": `+status+"}")
}

func (k *kubelet) newHost() *netsim.Host {
	h := k.nextHost
	k.started++
	k.nextHost = k.net.Host(hostIP(10 + k.started))
	return h
}

// start runs a pod until its probes pass, and only then publishes its address.
func (k *kubelet) start(p *pod) *container {
	const binding = `{"apiVersion": "v1", "kind": "Binding", "metadata": {"name": %q}, "target": {"name": "test"}}`
	k.shell.output(`echo "$1" | kubectl create -f -`, fmt.Sprintf(binding, p.Metadata.Name))
	h := k.newHost()
	c := k.image.start(k.t, p.Metadata.Name, h, k.spec(p, h.IP))
	k.probe(p, c)
	readyAt := time.Now()
	k.setStatus(c.Name, fmt.Sprintf(`{"phase": "Running", "podIP": %[1]q, "podIPs": [{"ip": %[1]q}], "conditions": [{"type": "Ready", "status": "True"}]}`, h.IP))
	for _, service := range []string{"workmanager", "workmanager-nodes"} {
		k.shell.await("kubectl get endpoints " + service + " -o json | grep -F '\"" + h.IP + "\"'")
	}
	k.updateDNS(readyAt)
	return c
}

func (k *kubelet) spec(p *pod, ip string) containerSpec {
	security, c := p.Spec.SecurityContext, p.Spec.Containers[0]
	spec := containerSpec{
		user:   syscall.Credential{Uid: security.RunAsUser, Gid: security.RunAsGroup, Groups: []uint32{security.FSGroup}},
		grace:  time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second,
		mounts: []bindMount{{k.dns.resolvConf, "/etc/resolv.conf", true}},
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
		dirs[v.Name] = k.volume(v, security.FSGroup)
	}
	for _, m := range c.VolumeMounts {
		spec.mounts = append(spec.mounts, bindMount{dirs[m.Name], m.MountPath, m.ReadOnly})
	}
	return spec
}

// volume returns a directory that belongs to root and to group. Only that of a claim outlives the pod.
func (k *kubelet) volume(v podVolume, group uint32) string {
	dir := k.t.TempDir()
	switch {
	case v.PersistentVolumeClaim != nil:
		uid := k.shell.output(`kubectl wait pvc "$1" --timeout=1m --for=jsonpath={.status.phase}=Bound -o jsonpath={.metadata.uid}`, v.PersistentVolumeClaim.ClaimName)
		if disk, ok := k.disks[uid]; ok {
			return disk
		}
		k.disks[uid] = dir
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
func (k *kubelet) updateDNS(changedAt time.Time) {
	const records = `{{range $e := .items}}{{range .subsets}}{{range .addresses}}
{{.ip}} {{$e.metadata.name}}.default.svc {{with .hostname}}{{.}}.{{$e.metadata.name}}.default.svc{{end}}{{end}}{{end}}{{end}}`
	k.dns.publish(changedAt, k.shell.output(`kubectl get endpoints -o go-template="$1"`, records))
}
