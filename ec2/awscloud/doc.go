// Package awscloud runs a fleet's workers on EC2 instances. [Cloud] launches, lists and
// terminates them, [UserData] is their boot script, and [Notices] reads an instance's own
// ID, slot and Spot interruption notice.
//
// It is the only package that imports the AWS SDK.
package awscloud
