package web

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"workmanager/jobs"
)

// refusal is the reason for a rejected request or connection: the label of a metric.
type refusal int

const (
	refusedRate      refusal = iota + 1 // requests of one caller
	refusedBytes                        // bytes of one caller
	refusedTries                        // unknown tokens of one address
	refusedPlaces                       // long polls, streams or batches of one caller
	refusedMemory                       // memory of one caller
	refusedConns                        // all connections are in use
	refusedAddr                         // those of one address are
	closedIdle                          // an idle connection gave way to a new one
	refusedBusy                         // a limit of the whole node: open jobs, waits, writes
	refusedDiskFull                     // the disk, or the limit of the database
	refusedStopping                     //
	refusedTooLarge                     //
	refusedSlow                         // a body that came too slowly
	refusedAuth                         // not known
	refusedForbidden                    // may not, or not under this name of the node
	refusals
)

var refusalWords = [refusals]string{
	refusedRate: "rate", refusedBytes: "rate_bytes", refusedTries: "tries", refusedPlaces: "caller_places", refusedMemory: "caller_memory",
	refusedConns: "connections", refusedAddr: "address_connections", closedIdle: "idle_closed",
	refusedBusy: string(jobs.CodeBusy), refusedDiskFull: string(jobs.CodeDiskFull), refusedStopping: string(jobs.CodeStopping),
	refusedTooLarge: string(jobs.CodeTooLarge), refusedSlow: "too_slow", refusedAuth: string(jobs.CodeAuth), refusedForbidden: string(jobs.CodeForbidden),
}

// codeRefusals maps error codes to reasons. Limits of one caller are counted where they
// apply.
var codeRefusals = map[jobs.Code]refusal{
	jobs.CodeBusy: refusedBusy, jobs.CodeDiskFull: refusedDiskFull, jobs.CodeStopping: refusedStopping, jobs.CodeTooLarge: refusedTooLarge,
	jobs.CodeTimeout: refusedSlow, jobs.CodeAuth: refusedAuth, jobs.CodeForbidden: refusedForbidden,
	jobs.CodeMisdirected: refusedForbidden,
}

// refusalCounts counts refusals since the start.
type refusalCounts struct{ n [refusals]atomic.Int64 }

func (c *refusalCounts) count(why refusal) { c.n[why].Add(1) }

var (
	refusedDesc = prometheus.NewDesc("workmanager_limit_refusals_total", "Rejected requests and connections, by reason.", []string{"reason"}, nil)
	connsDesc   = prometheus.NewDesc("workmanager_connections", "Connections to the API.", nil, nil)
	placesDesc  = prometheus.NewDesc("workmanager_waiting_requests", "Long polls, event streams, watched jobs and batches that are open.", []string{"kind"}, nil)
	callersDesc = prometheus.NewDesc("workmanager_callers", "Tokens and addresses tracked by the rate limiter.", nil, nil)
)

// placeLabels are the kinds of places that are whole requests as labels.
var placeLabels = [placeKinds]string{placeWait: "wait", placeBatch: "batch"}

// pressure collects the metrics of connections, limits and rejected requests.
type pressure struct {
	gate  *gate
	conns *conns
}

// Describe lists the figures.
func (pressure) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{refusedDesc, connsDesc, placesDesc, callersDesc} {
		ch <- d
	}
}

// Collect gives their values.
func (p pressure) Collect(ch chan<- prometheus.Metric) {
	for why := refusal(1); why < refusals; why++ {
		ch <- prometheus.MustNewConstMetric(refusedDesc, prometheus.CounterValue, float64(p.gate.refused.n[why].Load()), refusalWords[why])
	}
	ch <- prometheus.MustNewConstMetric(connsDesc, prometheus.GaugeValue, float64(p.conns.len()))
	for kind, label := range placeLabels {
		if label == "" {
			continue
		}
		ch <- prometheus.MustNewConstMetric(placesDesc, prometheus.GaugeValue, float64(p.gate.taken[kind].Load()), label)
	}
	ch <- prometheus.MustNewConstMetric(callersDesc, prometheus.GaugeValue, float64(p.gate.accounts.len()))
}
