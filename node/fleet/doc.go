// Package fleet connects the scheduler of package ec2 to a node: the settings, the cloud (EC2 or
// local processes), the binaries for instances to download, and the authentication of workers on
// instances.
package fleet
