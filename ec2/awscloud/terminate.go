package awscloud

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	awsec2 "github.com/aws/aws-sdk-go-v2/service/ec2"

	"workmanager/ec2"
)

// Terminate terminates instances. A single unknown ID makes EC2 reject the request, in which case each
// ID is terminated separately. The error then lists the unknown IDs, which may be too new for EC2, and
// the scheduler retries.
func (c *Cloud) Terminate(ctx context.Context, ids []string) error {
	err := c.terminate(ctx, ids)
	if !isUnknownInstance(err) && !isUnauthorized(err) {
		return err
	}

	// An unknown instance has no tags, so a policy with a tag condition denies its termination.
	// Only listing the instances distinguishes that case from a missing permission.
	listed, listErr := c.Instances(ctx)
	isUnlisted := func(id string) bool {
		return listErr == nil && !slices.ContainsFunc(listed, func(i ec2.Instance) bool { return i.ID == id })
	}

	var unknown, failed []string
	var lastErr error
	for _, id := range ids {
		if len(ids) > 1 {
			err = c.terminate(ctx, []string{id})
		}
		switch {
		case err == nil:
		case isUnknownInstance(err), isUnauthorized(err) && isUnlisted(id):
			unknown = append(unknown, id)
		default:
			failed = append(failed, id)
			lastErr = err
		}
	}

	var errs []error
	if len(failed) > 0 {
		errs = append(errs, fmt.Errorf("%s: %w", strings.Join(failed, " "), lastErr))
	}
	if len(unknown) > 0 {
		errs = append(errs, fmt.Errorf("EC2 does not know %s", strings.Join(unknown, " ")))
	}

	return errors.Join(errs...)
}

func (c *Cloud) terminate(ctx context.Context, ids []string) error {
	_, err := c.client.TerminateInstances(ctx, &awsec2.TerminateInstancesInput{InstanceIds: ids})
	if err != nil {
		return fmt.Errorf("terminate instances: %w", err)
	}
	return nil
}

func isUnknownInstance(err error) bool {
	var apiErr apiError
	return errors.As(err, &apiErr) && strings.HasPrefix(apiErr.ErrorCode(), "InvalidInstanceID")
}

func isUnauthorized(err error) bool {
	var apiErr apiError
	return errors.As(err, &apiErr) && apiErr.ErrorCode() == "UnauthorizedOperation"
}
