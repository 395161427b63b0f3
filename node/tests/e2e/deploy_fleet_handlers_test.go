//go:build linux

package e2e

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The application of applications.md runs on instances that boot from the real user data.
//
// Guarantee: applications, ec2.
func TestFleet_onEC2RunsHandlers(t *testing.T) {
	tier.Long(t)
	fake, endpoint := fakeEC2(t)
	p := &ec2Pair{closedPair: idleClosedPair(t), guests: harness.StartGuests(t, endpoint, ec2Hurry, nil)}
	p.flags = slices.Concat(ec2Flags, []string{"--max-workers", "2"})
	s := startPhotoService(t, startHandlerFleet(t, p))
	s.runThroughFaults()

	// A job that outlasts the idle timeout keeps its instance, and may finish after a Spot notice.
	const idleTimeout = 90 * time.Second / ec2Hurry
	respond := s.holdPhotos(1)
	reclaimed := p.busy()
	harness.Pause(idleTimeout + 2*time.Second)
	interruptAndAwaitReplacement(t, fake, reclaimed)
	s.upload() // for the next instance
	respond()
	s.checkPhotos()
	p.left()
}

func TestFleet_workerStartsAfterFailedPackages(t *testing.T) {
	tier.Long(t)
	p, _ := newEC2Pair(t, nil, "--max-workers", "1", "--fleet-runs", "handlers", "--worker-packages", "jq,missing-package")
	p.completed(p.b, p.submit(p.a, t.Name(), 200_000), harness.Chain(t.Name(), 200_000))
	all := p.guests.All()
	if len(all) != 1 {
		t.Fatalf("%d instances booted, want 1", len(all))
	}
	if log := all[0].Read("root/run/workmanager-packages.log"); !strings.Contains(log, "Unable to locate package missing-package") {
		t.Errorf("the log of the failed install is %q", log)
	}
}

// EC2 binds a client token to the parameters of a launch, so either node must send the same.
func TestFleet_bothNodesSendEqualLaunchRequests(t *testing.T) {
	tier.Long(t)
	handlers := []string{"--fleet-runs", "handlers", "--worker-packages", "python3-pil,jq", "--worker-public-ip", "--worker-profile", "photos"}
	t.Run("handlers", func(t *testing.T) {
		a, b := launchRequests(t, nil, handlers...)
		if a != b || !strings.Contains(a, "IamInstanceProfile.Name=photos") || !strings.Contains(a, "'python3-pil' 'jq'") {
			t.Errorf("node a sent\n%s\nnode b sent\n%s", a, b)
		}
	})
	t.Run("disk", func(t *testing.T) {
		a, b := launchRequests(t, nil, "--worker-disk-gib", "30")
		if a != b || !strings.Contains(a, "VolumeSize=30&") || !strings.Contains(a, "DeviceName=%2Fdev%2Fsda1&") {
			t.Errorf("node a sent\n%s\nnode b sent\n%s", a, b)
		}
	})
	for _, tc := range []struct {
		name  string
		flags []string
	}{
		{"defaults", nil},
		{"spot", []string{"--spot"}},
		{"handlers", handlers},
		{"disk", []string{"--worker-disk-gib", "30"}},
	} {
		t.Run(tc.name+"_beside_the_last_release", func(t *testing.T) {
			a, b := launchRequests(t, map[string]string{"a": buildCommit(t, lastRelease)}, tc.flags...)
			if releaseSpecific.ReplaceAllString(a, "") != releaseSpecific.ReplaceAllString(b, "") {
				t.Errorf("node a sent\n%s\nnode b sent\n%s", a, b)
			}
		})
	}
}

// releaseSpecific matches the user data that may differ between releases: the hash of the binary. Since it always differs,
// EC2 refuses a token that the other release has used, and the scheduler takes another slot (TestScheduler_other_version).
var releaseSpecific = regexp.MustCompile(`sum='[0-9a-f]{64}'`)

// describedImage is EC2's description of an image with a root volume of 8 GiB.
const describedImage = `<DescribeImagesResponse><imagesSet><item><imageId>ami-1</imageId><rootDeviceName>/dev/sda1</rootDeviceName>
<blockDeviceMapping><item><deviceName>/dev/sda1</deviceName><ebs><volumeSize>8</volumeSize></ebs></item></blockDeviceMapping>
</item></imagesSet></DescribeImagesResponse>`

// launchRequests returns the request of node a for the first slot, and that of node b after
// a has stopped, each followed by its decoded user data. No launch succeeds.
func launchRequests(t *testing.T, builds map[string]string, flags ...string) (a, b string) {
	fake := ec2test.New(ec2test.Options{})
	var mu sync.Mutex
	var last url.Values
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.PostFormValue("Action") == "DescribeImages" {
			_, _ = w.Write([]byte(describedImage))
			return
		}
		if r.PostFormValue("Action") != "RunInstances" {
			fake.ServeHTTP(w, r)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		last = r.PostForm
		panic(http.ErrAbortHandler) // a lost response makes the node repeat the token
	}))
	t.Cleanup(server.Close)
	asClientOf(t, server.URL)
	next := func() (request string) {
		mu.Lock()
		last = nil
		mu.Unlock()
		harness.PollSlowly(t, 2*time.Minute, "a node requests a launch", func() string {
			mu.Lock()
			defer mu.Unlock()
			if last == nil {
				return "no request"
			}
			script, err := base64.StdEncoding.DecodeString(last.Get("UserData"))
			if err != nil {
				t.Fatal(err)
			}
			last.Del("UserData")
			request = last.Encode() + "\n" + string(script)
			return ""
		})
		return request
	}
	p := newClosedPairBy(t, func(p *closedPair) {
		p.builds = builds
		p.flags = slices.Concat(ec2Flags, []string{"--min-workers", "1", "--max-workers", "1", "--max-launches-per-hour", "1000"}, flags)
		p.flags = append(p.flags, "--worker-node", "https://"+p.addr["a"]+",https://"+p.addr["b"])
	})
	a = next()
	p.a.Stop()
	return a, next()
}
