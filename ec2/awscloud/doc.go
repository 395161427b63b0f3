// Package awscloud runs a fleet's workers on EC2 instances. [Cloud] launches, lists and terminates
// instances, [UserData] is the boot script, and [Notices] reads an instance's own ID, slot and Spot
// interruption notice.
//
// No other package imports the AWS SDK.
package awscloud
