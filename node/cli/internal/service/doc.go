// Package service implements the commands that start nodes and workers, and those that are clients of a node.
package service
