package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"workmanager/web/server/admission"
)

var (
	refusedDesc = prometheus.NewDesc("workmanager_limit_refusals_total", "Rejected requests and connections, by reason.", []string{"reason"}, nil)
	connsDesc   = prometheus.NewDesc("workmanager_connections", "Connections to the API.", nil, nil)
	waitingDesc = prometheus.NewDesc("workmanager_waiting_requests", "Long polls, event streams, watched jobs and batches that are open.", []string{"kind"}, nil)
	callersDesc = prometheus.NewDesc("workmanager_callers", "Tokens and addresses tracked by the rate limiter.", nil, nil)
)

// admissionMetrics collects the metrics of connections, limits and rejected requests.
type admissionMetrics func() admission.Stats

// Describe implements prometheus.Collector.
func (admissionMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{refusedDesc, connsDesc, waitingDesc, callersDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (read admissionMetrics) Collect(ch chan<- prometheus.Metric) {
	s := read()
	for reason, n := range s.Refusals {
		ch <- prometheus.MustNewConstMetric(refusedDesc, prometheus.CounterValue, float64(n), reason)
	}
	ch <- prometheus.MustNewConstMetric(connsDesc, prometheus.GaugeValue, float64(s.Conns))
	ch <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, float64(s.Waits), "wait")
	ch <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, float64(s.Batches), "batch")
	ch <- prometheus.MustNewConstMetric(callersDesc, prometheus.GaugeValue, float64(s.Callers))
}
