package fleet

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/web/api"
)

// testPrograms returns a small file as the binary for amd64.
func testPrograms(t *testing.T) *Programs {
	t.Helper()
	file, err := os.Open("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() }) // it is only read
	return &Programs{byArch: map[string]*program{"amd64": {file: file, name: file.Name()}}}
}

func TestEC2_whatOnlyALaunchNeedsBlocksOnlyLaunches(t *testing.T) {
	const (
		failure = `<Response><Errors><Error><Code>%s</Code><Message>no</Message></Error></Errors></Response>`
		images  = `<DescribeImagesResponse><imagesSet>%s</imagesSet></DescribeImagesResponse>`
	)
	for name, c := range map[string]struct {
		change func(*ec2Cloud)
		images string // replaces the response to DescribeImages
		want   string
	}{
		"deleted image":  {images: fmt.Sprintf(failure, "InvalidAMIID.NotFound"), want: "no image ami-1 exists"},
		"unlisted image": {images: fmt.Sprintf(images, ""), want: "no image ami-1 exists"},
		"disabled image": {images: fmt.Sprintf(images, "<item><imageId>ami-1</imageId><imageState>disabled</imageState></item>"), want: "ami-1 is disabled"},
		"no root device": {images: fmt.Sprintf(images, "<item><imageId>ami-1</imageId></item>"), want: "ami-1 has no root device"},
		"denied":         {images: fmt.Sprintf(failure, "UnauthorizedOperation"), want: "allow ec2:DescribeImages"},
		"subnets":        {change: func(c *ec2Cloud) { c.cfg.Subnets = nil }, want: "find the subnets"},
		"zone":           {change: func(c *ec2Cloud) { c.cfg.Subnets = []string{"subnet-a"} }, want: "find the subnets"},
		"security group": {change: func(c *ec2Cloud) { c.cfg.SecurityGroup = "" }, want: "find the security group"},
		"disk":           {change: func(c *ec2Cloud) { c.cfg.DiskGiB = 7 }, want: "--worker-disk-gib must be from 8"},
		"binary":         {change: func(c *ec2Cloud) { c.cfg.Types = []string{"c7g.large"} }, want: "set --binaries"},
		"node address":   {change: func(c *ec2Cloud) { c.cfg.Nodes = nil }, want: "set --advertise"},
		"CA":             {change: func(c *ec2Cloud) { c.CAFile = filepath.Join(t.TempDir(), "ca.crt") }, want: "read the CA certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			fake := ec2test.New(ec2test.Options{})
			// start returns the manager of a node that has just started and made its first decision.
			start := func(change func(*ec2Cloud), images string) (*Manager, *ec2Cloud) {
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if images == "" || r.PostFormValue("Action") != "DescribeImages" {
						fake.ServeHTTP(w, r)
						return
					}
					if strings.Contains(images, "<Errors>") {
						w.WriteHeader(http.StatusBadRequest)
					}
					fmt.Fprint(w, images)
				}))
				t.Cleanup(server.Close)
				for k, v := range ec2test.Environment(server.URL) {
					t.Setenv(k, v)
				}
				m := &Manager{Deps: Deps{Backlog: &oneJob{}, Cluster: "test", CAFile: os.DevNull, Programs: testPrograms(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)}}
				cloud := &ec2Cloud{Deps: &m.Deps, cfg: Config{
					Kind: EC2, Image: "ami-1", Subnets: []string{"subnet-a=zone-1"}, SecurityGroup: "sg-1", Nodes: []string{"https://127.0.0.1:5000"},
				}}
				if change != nil {
					change(cloud)
				}
				cfg, deps, err := cloud.Begin(t.Context())
				if err == nil {
					err = cfg.Validate()
				}
				if err != nil {
					t.Fatal(err)
				}
				deps.Backlog = &oneJob{}
				m.scheduler.Store(ec2.New(cfg, deps))
				stepOnce(t, m)
				return m, cloud
			}
			if m, _ := start(nil, ""); len(fake.Alive()) != 1 {
				t.Fatalf("a sound fleet launches nothing: %+v", m.Status(1))
			}
			running := fake.Alive()[0]

			m, cloud := start(c.change, c.images)
			if err := m.admit(running.ID, 0, netip.MustParseAddr(running.Address)); err != nil {
				t.Errorf("the running instance is rejected: %v", err)
			}
			if ok, err := cloud.terminatesOnShutdown(t.Context(), running.ID); !ok {
				t.Errorf("its shutdown behaviour is not read: %v", err)
			}
			for _, do := range []string{api.FleetPause, api.FleetResume, api.FleetTerminate} {
				if err := m.Order(t.Context(), do, running.ID); err != nil {
					t.Errorf("%s: %v", do, err)
				}
			}
			stepOnce(t, m)
			stepOnce(t, m)
			if alive, launches := len(fake.Alive()), fake.Calls("RunInstances"); alive != 0 || launches != 1 {
				t.Errorf("%d instances alive after %d launches, want 0 and 1", alive, launches)
			}
			st := m.Status(1)
			if !strings.Contains(st.Paused, c.want) || !strings.Contains(st.Decisions[0].Why, c.want) {
				t.Errorf("paused %q, decision %q, want %q in both", st.Paused, st.Decisions[0].Why, c.want)
			}
			if got := st.Totals().Paused; got != api.PausedForNow {
				t.Errorf("a client sees %q", got)
			}
		})
	}
}

func stepOnce(t *testing.T, m *Manager) {
	t.Helper()
	if err := m.scheduler.Load().Step(t.Context(), m.Now()); err != nil {
		t.Fatal(err)
	}
}

func TestStatus_startingFleetIsNotPaused(t *testing.T) {
	m := &Manager{cfg: Config{Kind: EC2}}
	if got := m.Status(0).Paused; got != "" {
		t.Errorf("paused %q, which would warn at every restart", got)
	}
	if err := m.Order(t.Context(), api.FleetPause, ""); err == nil || !strings.Contains(err.Error(), "has just started") {
		t.Errorf("Order() = %v", err)
	}
}
