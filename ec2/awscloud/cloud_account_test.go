package awscloud_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/ec2/awscloud"
	"workmanager/ec2/ec2test"
)

func TestTerminate_unknownIDBlocksNoOtherAndDenialIsReported(t *testing.T) {
	for _, anyInstance := range []bool{false, true} {
		var isDenied atomic.Bool
		fake := ec2test.New(ec2test.Options{AnyInstance: anyInstance, Fault: func(c ec2test.Call) *ec2test.Fault {
			if c.Action == "TerminateInstances" && isDenied.Load() {
				return ec2test.Unauthorized()
			}
			return nil
		}})
		cloud := awsAt(t, serve(t, fake), awsConfig())
		ids := []string{"i-unknown"}
		for slot := range 2 {
			i, err := cloud.Launch(t.Context(), ec2test.Config().Request(slot, 0))
			if err != nil {
				t.Fatal(err)
			}
			ids = append(ids, i.ID)
		}
		isDenied.Store(true)
		for _, batch := range [][]string{ids, ids[1:2]} {
			err := cloud.Terminate(t.Context(), batch)
			if err == nil || !strings.Contains(err.Error(), "UnauthorizedOperation") {
				t.Errorf("without permission, Terminate(%v) = %v", batch, err)
			}
		}
		isDenied.Store(false)
		for _, batch := range [][]string{ids, ids[:1]} {
			err := cloud.Terminate(t.Context(), batch)
			if err == nil || err.Error() != "EC2 does not know i-unknown" || len(fake.Alive()) > 0 {
				t.Errorf("AnyInstance %v: Terminate(%v) = %v, and %d are alive", anyInstance, batch, err, len(fake.Alive()))
			}
		}
	}
}

func TestLaunch_needsAKnownRootDevice(t *testing.T) {
	fake := ec2test.New(ec2test.Options{})
	cloud := awsAt(t, serve(t, fake), awsConfig()).At(awscloud.Place{Image: "ami-1"})
	_, err := cloud.Launch(t.Context(), ec2test.Config().Request(0, 0))
	if err == nil || !strings.Contains(err.Error(), "root device of image ami-1 is unknown") || fake.Calls("RunInstances") > 0 {
		t.Errorf("Launch() = %v after %d requests", err, fake.Calls("RunInstances"))
	}
}

func TestShutdownTerminates_ignoresTheAttributeOnlyForSpot(t *testing.T) {
	fake := ec2test.New(ec2test.Options{})
	cloud := awsAt(t, serve(t, fake), awsConfig())
	for slot, isSpot := range []bool{false, true} {
		r := ec2test.Config().Request(slot, 0)
		r.Spot = isSpot
		i, err := cloud.Launch(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		fake.StopOnShutdown(i.ID)
		if got, err := cloud.ShutdownTerminates(t.Context(), i.ID); got != isSpot || err != nil {
			t.Errorf("Spot %v: ShutdownTerminates() = %v, %v", isSpot, got, err)
		}
	}
}

// The credentials for a custom EC2 endpoint must not be sent to AWS.
func TestQuota_isNotReadIfOnlyEC2HasAnEndpoint(t *testing.T) {
	awsAt(t, serve(t, ec2test.New(ec2test.Options{})), awsConfig()) // sets the environment
	t.Setenv("AWS_ENDPOINT_URL_SERVICE_QUOTAS", "")
	t.Setenv("AWS_ENDPOINT_URL", "")
	cloud, err := awscloud.New(t.Context(), awsConfig())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // nothing is sent, even if the rule is broken
	if _, err := cloud.Quota(ctx, awscloud.OnDemandQuota); err == nil || !strings.Contains(err.Error(), "custom endpoint") {
		t.Errorf("Quota() = %v", err)
	}
}
