// Package netsim connects real processes through a network that a test can cut, delay and corrupt.
// Each host is a network namespace, so it needs Linux and root.
package netsim
