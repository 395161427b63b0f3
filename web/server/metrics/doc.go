// Package metrics presents a node to Prometheus. Most metrics are read from the api.Status that the caller
// passes in, which package node/service/status fills.
//
//	figures.go    the table of metrics that are read from the status; a new metric is usually a line there
//	kinds.go      attempts, durations and the oldest ready job of each kind, which are not in the status
//	admission.go  connections, open long polls and rejected requests
//	exporter.go   Exporter, which combines them with the Go runtime's metrics and counts downloads of the binary
//
// web/server/status.go serves GET /metrics and hides what a client may not see. web/alerts.yml has the alerts.
// TestMetricsPage generates web/docs/metrics.md. The other tests are in package server.
package metrics
