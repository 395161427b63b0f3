//go:build linux

package e2e

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
)

// TestDeploy_containers builds the image, and runs it as install.md and the files in scripts/container describe.
//
// Guarantee: deployment.
func TestDeploy_containers(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "buildah", "unshare", "bash")
	netsim.Need(t)
	if harness.Raced {
		t.Skip("tier: needs a static binary")
	}
	im := buildImage(t)
	t.Run("image", func(t *testing.T) { testImage(t, im) })
	t.Run("compose", func(t *testing.T) { testCompose(t, im) })
	t.Run("kubernetes rollout", func(t *testing.T) { testKubernetesRollout(t, im) })
	t.Run("kubernetes disks", func(t *testing.T) { testKubernetesDisks(t, im) })
}

func testImage(t *testing.T, im *containerImage) {
	const data = "/var/lib/workmanager"
	if _, ok := im.config.Volumes[data]; !ok || parseUser(t, im.config.User).Uid == 0 {
		t.Errorf("want a volume at %s and a user other than root: %+v", data, im.config)
	}
	if roots := harness.ReadText(t, filepath.Join(im.root, "etc/ssl/certs/ca-certificates.crt")); !x509.NewCertPool().AppendCertsFromPEM([]byte(roots)) {
		t.Error("the image has no CA roots")
	}
	h := netsim.New(t, 1).Host(hostIP(1))
	volume := im.newVolume(t, data)
	run := func(argv ...string) *harness.Process {
		// Host.Start creates a PID namespace, and buildah needs a /proc that matches it.
		prefix := slices.Concat([]string{"unshare", "--mount-proc"}, im.buildah, []string{"run", "--isolation", "chroot", "--volume", volume + ":" + data, im.name})
		return harness.LaunchBy(t, h.Start, "buildah run", append(prefix, argv...)...)
	}
	start := slices.Concat(im.config.Entrypoint, im.config.Cmd)
	if p := run(start...); p.Wait(harness.DownTimeout) != 2 { // buildah may lose the stderr of a short process
		t.Errorf("without keys: exit code %d, want 2: %s", p.Code, p.Log.String())
	}
	if check := im.config.Healthcheck.Test; len(check) == 0 || check[0] != "CMD" {
		t.Fatalf("the health check is %q, want a command that needs no shell", check)
	}
	if code := run(im.config.Healthcheck.Test[1:]...).Wait(harness.DownTimeout); code != 1 {
		t.Errorf("the health check without a node: exit code %d, want 1", code)
	}

	node := run(append(start, "--insecure")...)
	harness.Poll(t, harness.UpTimeout, "the node runs", func() string {
		if log := node.Log.String(); !strings.Contains(log, `"msg":"node runs"`) {
			return "its log has: " + log
		}
		return ""
	})
	for _, argv := range [][]string{
		im.config.Healthcheck.Test[1:],
		{"workmanager", "enqueue", "/usr/share/doc/workmanager/copyright", "-n", "5", "--wait"},
		{"workmanager", "schedule", "set", "report", "--cron", "@daily", "--zone", "Pacific/Chatham", "--kind", "report"},
	} {
		if p := run(argv...); p.Wait(harness.DownTimeout) != 0 {
			t.Errorf("%q: exit code %d: %s", argv, p.Code, p.Log.String())
		}
	}
	if owners := harness.OutputIn(t, volume, `stat -c %u:%g * | sort -u`); owners != im.config.User {
		t.Errorf("the files of the volume belong to %q, want %s", owners, im.config.User)
	}
}

// composeProject is the output of 'docker-compose config'.
type composeProject struct {
	Secrets  map[string]struct{ File string }
	Services map[string]struct {
		User        string
		Command     []string
		Environment map[string]string
		Tmpfs       []string
		Grace       string `json:"stop_grace_period"`
		Healthcheck struct{ Disable bool }
		Secrets     []struct{ Source, Target string }
		Ports       []struct {
			HostIP    string `json:"host_ip"`
			Published string
			Target    int
		}
		Volumes []struct {
			Type, Source, Target string
			ReadOnly             bool `json:"read_only"`
		}
	}
}

// spec returns the container of a service, with new volumes.
func (p *composeProject) spec(t *testing.T, im *containerImage, name string) containerSpec {
	t.Helper()
	service := p.Services[name]
	grace, err := time.ParseDuration(service.Grace)
	if err != nil {
		t.Fatal(err)
	}
	spec := containerSpec{args: service.Command, user: parseUser(t, service.User), grace: grace}
	for name, value := range service.Environment {
		spec.env = append(spec.env, name+"="+value)
	}
	for _, target := range service.Tmpfs {
		spec.mounts = append(spec.mounts, bindMount{im.newVolume(t, target), target, false})
	}
	for _, v := range service.Volumes {
		if v.Type == "volume" {
			v.Source = im.newVolume(t, v.Target)
		}
		spec.mounts = append(spec.mounts, bindMount{v.Source, v.Target, v.ReadOnly})
	}
	for _, s := range service.Secrets {
		spec.mounts = append(spec.mounts, bindMount{p.Secrets[s.Source].File, s.Target, true})
	}
	return spec
}

func testCompose(t *testing.T, im *containerImage) {
	t.Parallel()
	harness.Need(t, true, "docker-compose")
	network := netsim.New(t, 1)
	shell := newUserShell(t, network.Host(hostIP(1)))
	setup, use, _ := strings.Cut(manualBlock(t, "docker compose up"), "docker compose up -d\n")
	const user = "1000" // neither root nor the image's user
	shell.output(`cp "$1" .; id() { echo `+user+"; }\n"+setup+"chown -R "+user+" keys", jobstest.Path("scripts/container/compose.yaml"))
	var project composeProject
	parseJSON(t, shell.output("DOCKER_HOST=unix://$PWD/no-engine docker-compose config --format json"), &project)

	// A service's name resolves only once its container runs. The worker does not wait for the nodes.
	hosts := filepath.Join(t.TempDir(), "hosts")
	names := ""
	var containers []*container
	for i, name := range []string{"worker", "a", "b"} {
		h := network.Host(hostIP(10 + i))
		names += h.IP + " " + name + "\n"
		if err := os.WriteFile(hosts, []byte(names), 0o644); err != nil {
			t.Fatal(err)
		}
		spec := project.spec(t, im, name)
		spec.mounts = append(spec.mounts, bindMount{hosts, "/etc/hosts", true})
		c := im.start(t, name, h, spec)
		containers = append(containers, c)
		if !project.Services[name].Healthcheck.Disable {
			c.awaitHealthy(t)
			c.checkModes(t)
		}
		for _, port := range project.Services[name].Ports {
			publishPort(t, shell.host, port.HostIP+":"+port.Published, fmt.Sprintf("%s:%d", h.IP, port.Target))
		}
	}
	shell.output(use)
	const client = "set -a; . keys/client.env; set +a; "
	for _, port := range []string{"5000", "5001"} {
		node := " --node https://127.0.0.1:" + port
		shell.await(client + "workmanager status --check --min-nodes 2" + node)
		shell.output(client + "echo " + port + " | workmanager enqueue - -n 5 --wait" + node) // only the worker computes
	}
	shell.output("workmanager token create --keys keys --name late >late.token; chown -R " + user + " keys")
	shell.await(client + "workmanager status --token @late.token")
	containers[1].checkBackup(t, shell)
	for _, c := range containers {
		c.stop(t)
	}
}
