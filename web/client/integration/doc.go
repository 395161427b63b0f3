// Package integration has only tests. They run the Go client against a node in the test's process.
//
// In package client, they would make "go mod tidy" download all modules of the node for each user of the client.
package integration
