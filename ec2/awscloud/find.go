package awscloud

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsec2 "github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"workmanager/ec2"
)

// debianOwner is the account that publishes Debian's images. Searches filter by this owner, because any account can give
// an image the same name as Debian's.
const debianOwner = "136693071363"

// These constants bound a root volume's size. MinDiskGiB is the size of Debian's image. A gp3 volume can be at least as
// large as MaxDiskGiB.
const (
	MinDiskGiB = 8
	MaxDiskGiB = 16384
)

// Place holds the image, the network and the security group that instances are launched with.
type Place struct {
	Image string
	// RootDevice is the image's root device. It is "" only if Find has failed.
	RootDevice string
	// RootGiB is the size of the root volume: the image's size, unless WithDisk has set another. It is 0 if unknown.
	RootGiB       int32
	Subnets       []ec2.Subnet
	SecurityGroup string
}

// Find fills in the unset fields of a Place by querying EC2: the newest image of Debian 12 for the architecture, the
// default subnet of each zone, and the security group with the tags of the cluster's workers. Two nodes may find
// different images at different times, and then launch with different parameters under the same token, so deployments
// should name the image. Find is safe for concurrent use.
func (c *Cloud) Find(ctx context.Context, want Place, arch string) (Place, error) {
	err := errors.Join(c.findImage(ctx, &want, arch), c.findSubnets(ctx, &want), c.findGroup(ctx, &want))
	return want, err
}

// WithDisk returns the place with a root volume of gib GiB. 0 keeps the size of the image.
func (p Place) WithDisk(gib int) (Place, error) {
	switch {
	case gib == 0:
		return p, nil
	case gib < int(p.RootGiB) || gib > MaxDiskGiB:
		return p, fmt.Errorf("--worker-disk-gib must be from %d, the size of image %s, to %d: %d given", p.RootGiB, p.Image, MaxDiskGiB, gib)
	}
	p.RootGiB = int32(gib)
	return p, nil
}

// At returns a copy of c that launches with the image, root volume and security group of the given Place.
// The subnet comes from each launch request.
func (c *Cloud) At(p Place) *Cloud {
	at := *c
	at.cfg.Image = p.Image
	at.cfg.SecurityGroup = p.SecurityGroup
	at.cfg.RootDevice = p.RootDevice
	at.cfg.RootGiB = p.RootGiB
	return &at
}

func (c *Cloud) findImage(ctx context.Context, want *Place, arch string) error {
	in := &awsec2.DescribeImagesInput{}
	if want.Image != "" {
		in.ImageIds = []string{want.Image}
	} else {
		machine := map[string]string{"amd64": "x86_64", "arm64": "arm64"}[arch]
		in.Owners = []string{debianOwner}
		in.Filters = []types.Filter{
			filter("name", "debian-12-"+arch+"-2*"), filter("architecture", machine), filter("root-device-type", "ebs"),
			filter("virtualization-type", "hvm"), filter("state", "available"),
		}
	}

	out, err := c.client.DescribeImages(ctx, in)
	var code string
	if apiErr, ok := errors.AsType[apiError](err); ok {
		code = apiErr.ErrorCode()
	}
	switch {
	case slices.Contains(deniedCodes, code):
		return fmt.Errorf("find the image's root device: allow ec2:DescribeImages in the nodes' role: %w", err)
	case strings.HasPrefix(code, "InvalidAMIID."), err == nil && len(out.Images) == 0:
		return fmt.Errorf("no image %s exists: set --ami", cmp.Or(want.Image, "of Debian 12 for "+arch))
	case err != nil:
		return fmt.Errorf("find the image: %w", err)
	}

	newest := slices.MaxFunc(out.Images, func(x, y types.Image) int {
		return cmp.Or(cmp.Compare(aws.ToString(x.CreationDate), aws.ToString(y.CreationDate)), cmp.Compare(aws.ToString(x.ImageId), aws.ToString(y.ImageId)))
	})
	id := aws.ToString(newest.ImageId)
	switch {
	case newest.State != "" && newest.State != types.ImageStateAvailable:
		return fmt.Errorf("image %s is %s, not available: set --ami", id, newest.State)
	case aws.ToString(newest.RootDeviceName) == "":
		return fmt.Errorf("image %s has no root device: set --ami", id)
	}

	want.Image, want.RootDevice = id, aws.ToString(newest.RootDeviceName)
	for _, d := range newest.BlockDeviceMappings {
		if d.Ebs != nil && aws.ToString(d.DeviceName) == want.RootDevice {
			want.RootGiB = aws.ToInt32(d.Ebs.VolumeSize)
		}
	}

	return nil
}

// findSubnets finds the default subnets, or the zones of the given subnets.
func (c *Cloud) findSubnets(ctx context.Context, want *Place) error {
	in := &awsec2.DescribeSubnetsInput{}
	for _, s := range want.Subnets {
		if s.Zone == "" {
			in.SubnetIds = append(in.SubnetIds, s.ID)
		}
	}
	if len(want.Subnets) > 0 && len(in.SubnetIds) == 0 {
		return nil
	}
	if len(want.Subnets) == 0 {
		in.Filters = []types.Filter{filter("default-for-az", "true")}
	}

	out, err := c.client.DescribeSubnets(ctx, in)
	if err != nil {
		return fmt.Errorf("find the subnets: %w", err)
	}

	zones := map[string]string{}
	for _, s := range out.Subnets {
		zones[aws.ToString(s.SubnetId)] = aws.ToString(s.AvailabilityZone)
	}

	if len(want.Subnets) == 0 {
		for id, zone := range zones {
			want.Subnets = append(want.Subnets, ec2.Subnet{ID: id, Zone: zone})
		}
		if len(want.Subnets) == 0 {
			return errors.New("no default subnet exists in this region: set --subnets")
		}

		slices.SortFunc(want.Subnets, func(x, y ec2.Subnet) int { return cmp.Or(cmp.Compare(x.Zone, y.Zone), cmp.Compare(x.ID, y.ID)) })
		return nil
	}

	want.Subnets = slices.Clone(want.Subnets)
	for i := range want.Subnets {
		s := &want.Subnets[i]
		if s.Zone = cmp.Or(s.Zone, zones[s.ID]); s.Zone == "" {
			return fmt.Errorf("subnet %s does not exist in this region: correct --subnets", s.ID)
		}
	}

	return nil
}

// findGroup finds the security group of the cluster's workers.
func (c *Cloud) findGroup(ctx context.Context, want *Place) error {
	if want.SecurityGroup != "" {
		return nil
	}

	out, err := c.client.DescribeSecurityGroups(ctx, &awsec2.DescribeSecurityGroupsInput{
		Filters: c.workerFilters(),
	})
	if err != nil {
		return fmt.Errorf("find the security group: %w", err)
	}

	if len(out.SecurityGroups) != 1 {
		var ids []string
		for _, g := range out.SecurityGroups {
			ids = append(ids, aws.ToString(g.GroupId))
		}
		return fmt.Errorf("%d security groups have the tags %s=%s and %s=%s, but exactly one must (%s): set --worker-sg",
			len(ids), tagCluster, c.cfg.Cluster, tagRole, roleWorker, cmp.Or(strings.Join(ids, " "), "none"))
	}

	want.SecurityGroup = aws.ToString(out.SecurityGroups[0].GroupId)
	return nil
}

func filter(name, value string) types.Filter {
	return types.Filter{Name: aws.String(name), Values: []string{value}}
}
