// Package replica defines what the two nodes ask each other, beyond the rows of their feeds. Package sync sends the
// requests, and the store and the dispatcher answer them. Like package jobs, it reads no clock and does no I/O.
//
//	claim.go       the request before a lease, so that only one node grants it
//	grouporder.go  the request before a lease of a job of a group
//	limiter.go     permits, which enforce a kind's limit across both nodes; startlog.go counts the recent starts
//	parking.go     rows that wait for their blobs, and the requests for those
//	digest.go      digests for comparing the nodes
package replica
