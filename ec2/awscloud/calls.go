package awscloud

import (
	"context"

	awsec2 "github.com/aws/aws-sdk-go-v2/service/ec2"
)

// call is an operation of the EC2 client.
type call[In, Out any] func(context.Context, *In, ...func(*awsec2.Options)) (*Out, error)

// calls holds the EC2 operations that this package uses, as method values of the client. The client must never be
// reachable from an interface value: the linker would then keep all 869 operations, which add 18 MB to the binary.
type calls struct {
	DescribeImages            call[awsec2.DescribeImagesInput, awsec2.DescribeImagesOutput]
	DescribeInstanceAttribute call[awsec2.DescribeInstanceAttributeInput, awsec2.DescribeInstanceAttributeOutput]
	DescribeInstances         call[awsec2.DescribeInstancesInput, awsec2.DescribeInstancesOutput]
	DescribeSecurityGroups    call[awsec2.DescribeSecurityGroupsInput, awsec2.DescribeSecurityGroupsOutput]
	DescribeSpotPriceHistory  call[awsec2.DescribeSpotPriceHistoryInput, awsec2.DescribeSpotPriceHistoryOutput]
	DescribeSubnets           call[awsec2.DescribeSubnetsInput, awsec2.DescribeSubnetsOutput]
	RunInstances              call[awsec2.RunInstancesInput, awsec2.RunInstancesOutput]
	TerminateInstances        call[awsec2.TerminateInstancesInput, awsec2.TerminateInstancesOutput]
}

func callsOf(c *awsec2.Client) calls {
	return calls{
		c.DescribeImages, c.DescribeInstanceAttribute, c.DescribeInstances, c.DescribeSecurityGroups,
		c.DescribeSpotPriceHistory, c.DescribeSubnets, c.RunInstances, c.TerminateInstances,
	}
}

// These types adapt a call to the one-method interfaces of the SDK's paginators.
type (
	instancePages call[awsec2.DescribeInstancesInput, awsec2.DescribeInstancesOutput]
	pricePages    call[awsec2.DescribeSpotPriceHistoryInput, awsec2.DescribeSpotPriceHistoryOutput]
)

func (f instancePages) DescribeInstances(ctx context.Context, in *awsec2.DescribeInstancesInput, o ...func(*awsec2.Options)) (*awsec2.DescribeInstancesOutput, error) {
	return f(ctx, in, o...)
}

func (f pricePages) DescribeSpotPriceHistory(ctx context.Context, in *awsec2.DescribeSpotPriceHistoryInput, o ...func(*awsec2.Options)) (*awsec2.DescribeSpotPriceHistoryOutput, error) {
	return f(ctx, in, o...)
}
