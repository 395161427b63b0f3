// Package status builds the snapshot behind the dashboard, the CLI, /v1/status and the metrics.
// It also provides the forecast, the history and the explanation of a job's state. It is read-only.
package status
