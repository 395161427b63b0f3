package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/node/service/status"
)

// DefaultMaxWorkers returns the size of an EC2 fleet without --max-workers.
func DefaultMaxWorkers() int { return ec2.DefaultConfig().Max }

// checkAWS checks the permissions and the vCPU quota of an EC2 fleet.
func (d *doctor) checkAWS(ctx context.Context, f Fleet) {
	if f.Kind != "ec2" {
		d.add("AWS", Skip, "", "permissions and quotas are checked only on a node, with --fleet ec2; 'workmanager fleet explain' shows refused launches")
		return
	}
	if f.AMI == "" || len(f.Subnets) == 0 || len(f.Types) == 0 || d.Cluster == "" {
		d.add("AWS", Warn, "pass the node's --cluster, --ami, --subnets and --types; the node logs the defaults that it chose", "the permissions were not checked")
		return
	}

	ctx, cancel := context.WithTimeout(ctx, 10*d.Timeout)
	defer cancel()
	cloud, err := awscloud.New(ctx, awscloud.Config{Cluster: d.Cluster, Profile: f.Profile, PublicIP: f.PublicIP})
	if err != nil {
		d.add("AWS", Fail, "set AWS_REGION, and attach a role to the instance", "%v", err)
		return
	}

	fleet := ec2.Config{Cluster: d.Cluster, Max: f.MaxWorkers, Types: f.Types, Spot: f.Spot}
	for _, subnet := range f.Subnets {
		id, zone, _ := strings.Cut(subnet, "=")
		fleet.Subnets = append(fleet.Subnets, ec2.Subnet{ID: id, Zone: zone})
	}

	want := awscloud.Place{Image: f.AMI, Subnets: fleet.Subnets, SecurityGroup: f.SecurityGroup}
	place, err := cloud.Find(ctx, want, awscloud.ArchOf(f.Types[0]))
	switch {
	case place.RootDevice == "":
		d.add("AWS", Fail, "pass an available image of this region as --ami, and allow ec2:DescribeImages", "nothing is launched without the image's root device: %v", err)
	case err != nil:
		d.add("AWS", Warn, "pass the node's --ami, --subnets and --worker-sg", "the dry run may differ from the node's launches: %v", err)
	}

	first := fleet.Request(0, 0)
	first.Spot = f.Spot // check the Spot permissions even with --max-workers 0
	d.checkPermissions(ctx, cloud.At(place), first)
	d.checkQuota(ctx, cloud, fleet)
}

func (d *doctor) checkPermissions(ctx context.Context, cloud *awscloud.Cloud, r ec2.Request) {
	for _, permission := range cloud.Permissions(ctx, r) {
		switch {
		case permission.Err == nil:
			d.add("AWS", OK, "", "may %s: %s", permission.Action, permission.Note)
		case permission.Kind == ec2.FreePlan:
			d.add("AWS", Fail, ec2.FreePlanAdvice, "the account is on the Free plan, which excludes %s", r.Type)
		case permission.Kind == ec2.Unverified:
			d.add("AWS", Fail, "wait for AWS's email, or ask AWS Support after 4 hours", "%s", ec2.UnverifiedReason)
		case permission.Kind == ec2.NoSpot:
			d.add("AWS", Warn, status.SpotAdvice, "Spot instances are denied, so workers are launched on demand: %v", permission.Err)
		case errors.Is(permission.Err, awscloud.ErrAttributeDenied):
			d.add("AWS", Warn, "allow "+permission.Action+" in the nodes' IAM role",
				"workers are admitted without checking that they terminate on shutdown: %v", permission.Err)
		case permission.Denied:
			d.add("AWS", Fail, "allow "+permission.Action+" in the nodes' IAM role; 'scripts/setup.sh' creates such a role", "may not %s: %v", permission.Action, permission.Err)
		default:
			d.add("AWS", Fail, "correct the setting named in the error, or retry later if EC2 is unavailable", "%s failed: %v", permission.Action, permission.Err)
		}
	}
}

// checkQuota compares the account's free vCPUs with --max-workers.
func (d *doctor) checkQuota(ctx context.Context, cloud *awscloud.Cloud, fleet ec2.Config) {
	for _, name := range fleet.Types {
		if ec2.StandardVCPUs(name) == 0 {
			d.add("quota", Skip, "", "the vCPU quota is not checked for %s", name)
			return
		}
	}

	var spot awscloud.Quota
	onDemand, err := cloud.Quota(ctx, awscloud.OnDemandQuota)
	if err == nil && fleet.Spot {
		spot, err = cloud.Quota(ctx, awscloud.SpotQuota)
	}
	if err != nil {
		d.add("quota", Skip, "", "the vCPU quota is not checked: %v", err)
		return
	}

	free := fmt.Sprintf("%d of %d on-demand vCPUs", onDemand.Free(), onDemand.Limit)
	raise := "raise the EC2 quota " + awscloud.OnDemandQuota
	if fleet.Spot {
		free += fmt.Sprintf(" and %d of %d Spot vCPUs", spot.Free(), spot.Limit)
		raise += " or " + awscloud.SpotQuota
	}
	raise += " under Service Quotas"

	switch n := fleet.WorkersWithin(onDemand.Free(), spot.Free()); n {
	case fleet.Max:
		d.add("quota", OK, "", "%s are free for workers: enough for --max-workers %d", free, fleet.Max)
	case 0:
		d.add("quota", Fail, raise+", or choose smaller --types: c8a.medium and c7a.medium have one vCPU",
			"%s are free for workers: too few for one %s", free, fleet.Types[0])
	default:
		d.add("quota", Warn, fmt.Sprintf("%s, or set --max-workers %d", raise, n),
			"%s are free for workers: enough for %s, but --max-workers is %d", free, jobs.Plural(n, "worker"), fleet.Max)
	}
}
