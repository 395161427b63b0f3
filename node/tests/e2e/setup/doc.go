// Package setup tests scripts/setup.sh and teardown.sh. They run the real AWS CLI against a fake account, behind a
// proxy that records each call. Hosts are directories, whose fakes of ssh, scp and systemctl start the real binary.
//
// The fake is in account_test.go, network_test.go and proxy_test.go, and aws_test.go runs the scripts on it.
// Package e2e has the test data and describes the environment variables.
package setup
