package ec2

import (
	"fmt"
	"slices"
	"strings"
)

// Refusal is an error with which a cloud rejects a launch: nothing was launched.
type Refusal struct {
	Kind Kind
	Code string // the cloud's error code
	Text string
}

func (r *Refusal) Error() string { return fmt.Sprintf("%s: %s", r.Code, r.Text) }

// limit returns the Limit that describes the refusal to an operator.
func (r *Refusal) limit() Limit {
	switch r.Kind {
	case Capacity:
		return HeldSlots
	case Quota:
		return HeldQuota
	}
	return HeldRefused
}

// ServiceError is a server error of the cloud. The request may or may not have taken effect.
type ServiceError struct{ Err error }

func (t *ServiceError) Error() string { return t.Err.Error() }
func (t *ServiceError) Unwrap() error { return t.Err }

// IsServiceError reports whether an EC2 error code and HTTP status mean a server error
// rather than a rejection.
func IsServiceError(code string, status int) bool {
	if KindOf(code) != Invalid || code == "UnauthorizedOperation" {
		return false
	}
	return status >= 500 || slices.Contains([]string{"InternalError", "InternalFailure", "Unavailable", "ServiceUnavailable", "RequestTimeout"}, code)
}

// Kind classifies a Refusal by the consequence for further launches.
type Kind int

// The kinds.
const (
	Invalid    Kind = iota // the request is forbidden or invalid, and a retry would fail too
	Capacity               // no capacity for this type in this zone
	Quota                  // a quota of the account is used up
	Throttled              // too many calls
	Ended                  // the instance launched with this idempotency token has ended
	Mismatch               // the token was used with other parameters
	NoSpot                 // the account cannot have Spot instances
	FreePlan               // the account is on AWS's Free plan, which excludes this type
	Unverified             // AWS has not verified the account for this region yet
)

// UnverifiedReason explains an Unverified refusal.
const UnverifiedReason = "AWS is still verifying the account for this region (PendingVerification), " +
	"which usually takes minutes and can take 4 hours"

// unverifiedPause is the reason of a pause after an Unverified refusal.
var unverifiedPause = pauseReason{causeUnverified, UnverifiedReason + "; the launch is retried every minute"}

// FreePlanAdvice is the remedy for a FreePlan refusal.
const FreePlanAdvice = "set --types c7i-flex.large,m7i-flex.large ($0.085 and $0.096 an hour) at both nodes, or upgrade the account to the Paid plan; " +
	"the Free plan also allows t3.small ($0.021), t3.micro ($0.010), t4g.small ($0.017) and t4g.micro ($0.008)"

// freePlanPause is the reason of a pause after every type was rejected as FreePlan.
var freePlanPause = pauseReason{causeFreePlan, "the AWS account is on the Free plan, which allows none of the fleet's instance types: " + FreePlanAdvice}

// NewRefusal returns the Refusal for an error code and message of EC2.
func NewRefusal(code, text string) *Refusal {
	r := &Refusal{Kind: KindOf(code), Code: code, Text: text}
	// EC2 has no error code for the Free plan, so match the message. The message for a rejected image is similar, so the
	// match includes "instance type".
	if code == "InvalidParameterCombination" && strings.Contains(text, "instance type is not eligible for Free Tier") {
		r.Kind = FreePlan
	}
	return r
}

// KindOf returns the Kind of an error code of EC2.
func KindOf(code string) Kind {
	switch code {
	case "InsufficientInstanceCapacity", "UnfulfillableCapacity", "InsufficientFreeAddressesInSubnet", "InsufficientHostCapacity",
		"InsufficientReservedInstanceCapacity", "InsufficientCapacityOnHost", "InsufficientVolumeCapacity", "SpotMaxPriceTooLow", "Unsupported":
		return Capacity
	case "VcpuLimitExceeded", "MaxSpotInstanceCountExceeded", "InstanceLimitExceeded":
		return Quota
	case "RequestLimitExceeded", "Throttling", "ThrottlingException", "ResourceLimitExceeded":
		return Throttled
	case "IdempotentInstanceTerminated":
		return Ended
	case "IdempotentParameterMismatch":
		return Mismatch
	case "AuthFailure.ServiceLinkedRoleCreationNotPermitted":
		return NoSpot
	case "PendingVerification":
		return Unverified
	}
	return Invalid
}
