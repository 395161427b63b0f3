package fleet

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/ec2/awscloud"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/service/keys"
)

func TestAdmission(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	_, err := keys.Init(dir, []keys.Host{{Node: "a"}, {Node: "b"}}, keys.NodeTTL, now.Add(-time.Hour), func(keys.Made) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	open := func(node string) *keys.Keys {
		k, err := keys.Open(keys.Files{Dir: filepath.Join(dir, node)}, func() time.Time { return now }, logger)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	ka, kb := open("a"), open("b")
	const id = "i-0123456789abcdef0"
	from := netip.MustParseAddr("10.0.0.7")
	var owns, failed error
	terminates, asked := true, 0
	a := &admission{
		keys: ka, log: logger,
		checkOwned: func(instance string, slot int, at netip.Addr) error {
			if instance != id || slot != 3 || at != from {
				t.Errorf("looks for %s in slot %d at %s", instance, slot, at)
			}
			return owns
		},
		terminatesOnShutdown: func(_ context.Context, instance string) (bool, error) {
			asked++
			if instance != id {
				t.Errorf("asks for %s", instance)
			}
			return terminates, failed
		},
	}
	admit := func() (string, time.Time, error) { return a.Admit(t.Context(), id, 3, from) }

	owns = jobs.Errorf(jobs.CodeForbidden, "not ours")
	if cred, _, err := admit(); cred != "" || !errors.Is(err, owns) || asked != 0 {
		t.Errorf("not ours: %q, %v, EC2 asked %d times", cred, err, asked)
	}
	owns = nil
	failed = errors.New("EC2 is away")
	if cred, _, err := admit(); cred != "" || jobs.CodeOf(err) != jobs.CodeUnavailable {
		t.Errorf("EC2 away: %q, %v", cred, err)
	}
	failed, terminates = nil, false
	for range 2 { // not cached: somebody may correct it
		if cred, _, err := admit(); cred != "" || jobs.CodeOf(err) != jobs.CodeForbidden || !strings.Contains(err.Error(), "shutdown behaviour must be terminate") {
			t.Errorf("one that would only stop: %q, %v", cred, err)
		}
	}
	if asked != 3 || !strings.Contains(log.String(), "level=ERROR") {
		t.Errorf("EC2 was asked %d times, and the log says %s", asked, &log)
	}
	terminates = true
	cred, ends, err := admit()
	if err != nil || !ends.Equal(now.Add(keys.InstanceTTL)) {
		t.Fatalf("Admit() = %v, %v", ends, err)
	}
	if _, _, err := admit(); err != nil || asked != 4 {
		t.Errorf("again: %v, EC2 asked %d times, want 4", err, asked)
	}
	for _, k := range []*keys.Keys{ka, kb} {
		if role, name, ok := k.Identify(cred); !ok || role != keys.Enrolled || name != id {
			t.Errorf("the credential is of %s %q, %v", role, name, ok)
		}
	}
	if _, _, ok := ka.Session(cred); ok {
		t.Error("it is taken for a login")
	}
	if _, _, ok := ka.Enrol(cred, "w1"); ok {
		t.Error("it buys another name")
	}
	now = now.Add(keys.InstanceTTL)
	if _, _, ok := ka.Identify(cred); ok {
		t.Error("it is good behind its end")
	}
}

func TestAdmission_excusesOnlyADeniedAttribute(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	jobstest.Must(keys.Init(dir, []keys.Host{{Node: "a"}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" }))
	k := jobstest.Must(keys.Open(keys.Files{Dir: filepath.Join(dir, "a")}, time.Now, slog.New(slog.DiscardHandler)))
	denied := ec2test.Unauthorized()

	for name, c := range map[string]struct {
		attribute, listing *ec2test.Fault
		notOwned           error
		unlisted           bool
		want               jobs.Code // empty if the instance is admitted
	}{
		"denied":          {attribute: denied},
		"not_owned":       {attribute: denied, notOwned: jobs.Errorf(jobs.CodeForbidden, "not ours"), want: jobs.CodeForbidden},
		"unlisted":        {attribute: denied, unlisted: true, want: jobs.CodeUnavailable},
		"listing_denied":  {attribute: denied, listing: denied, want: jobs.CodeUnavailable},
		"bad_credentials": {attribute: &ec2test.Fault{Code: "AuthFailure", Status: 401}, want: jobs.CodeUnavailable},
		"throttled":       {attribute: &ec2test.Fault{Code: "RequestLimitExceeded", Status: 503}, want: jobs.CodeUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			faults := map[string]*ec2test.Fault{"DescribeInstanceAttribute": c.attribute, "DescribeInstances": c.listing}
			server := httptest.NewServer(ec2test.New(ec2test.Options{Fault: func(call ec2test.Call) *ec2test.Fault { return faults[call.Action] }}))
			defer server.Close()
			for name, value := range ec2test.Environment(server.URL) {
				t.Setenv(name, value)
			}

			cloud := jobstest.Must(awscloud.New(t.Context(), awscloud.Config{Cluster: "test", Image: "ami-1", RootDevice: "/dev/xvda"}))
			id := "i-0123456789abcdef0"
			if !c.unlisted {
				id = jobstest.Must(cloud.Launch(t.Context(), ec2test.Config().Request(0, 0))).ID
			}

			var log bytes.Buffer
			a := &admission{
				keys: k, log: slog.New(slog.NewTextHandler(&log, nil)),
				checkOwned:           func(string, int, netip.Addr) error { return c.notOwned },
				terminatesOnShutdown: cloud.ShutdownTerminates,
			}
			wantAdmitted := c.want == ""
			for range 3 {
				credential, _, err := a.Admit(t.Context(), id, 0, netip.Addr{})
				if (credential != "") != wantAdmitted || err != nil && jobs.CodeOf(err) != c.want {
					t.Fatalf("Admit() = %q, %v, want code %q", credential, err, c.want)
				}
			}

			if wantAdmitted && strings.Count(log.String(), `WARN msg="instance admitted without`) != 1 {
				t.Errorf("want one warning, got: %s", &log)
			}
		})
	}
}
