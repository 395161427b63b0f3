package metrics

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"workmanager/jobs"
	"workmanager/web/api"
)

// KindStats provides the per-kind statistics that only the metrics need.
type KindStats interface {
	Kinds() []jobs.KindCount
	// OldestTaskOf returns the time at which the oldest ready job of the kinds became due, or the zero time.
	OldestTaskOf(ctx context.Context, kinds []string) (time.Time, error)
}

var (
	attemptsDesc = prometheus.NewDesc("workmanager_kind_attempts_total",
		"Attempts that ended at this node, by kind and outcome: completed, failed, lost or snoozed.", []string{"kind", "outcome"}, nil)
	durationDesc = prometheus.NewDesc("workmanager_kind_attempt_duration_seconds",
		"Duration of the attempts that completed or failed at this node.", []string{"kind"}, nil)
	oldestReadyDesc = prometheus.NewDesc("workmanager_kind_oldest_ready_age_seconds",
		"How long the kind's oldest ready job has been due, 0 if none waits. Pauses and limits do not lower it.", []string{"kind"}, nil)
	demandDesc = prometheus.NewDesc("workmanager_kind_demand",
		"Running and due jobs of the kind, as far as its pause, snooze and limits allow: the number to scale workers on. Do not sum across nodes.", []string{"kind"}, nil)
)

// kindMetrics collects the per-kind statistics. Its keys are the values of the Prometheus label "kind".
type kindMetrics map[string]*kindSamples

// kindSamples holds the statistics under one value of the label "kind". The value "" covers several kinds; see topKinds.
type kindSamples struct {
	attempts  jobs.AttemptStats
	demand    int64
	dueKinds  []string      // the kinds under this label that may have due jobs
	oldestAge time.Duration // how long the oldest ready job has been due
}

// readKindMetrics returns the statistics of the kinds in a status, under the labels that topKinds chooses.
func readKindMetrics(ctx context.Context, stats KindStats, status *api.Status) (kindMetrics, error) {
	m := kindMetrics{}
	for _, k := range topKinds(status.Kinds) {
		m[k.Kind] = new(kindSamples)
	}
	for _, k := range status.Kinds {
		m.samplesOf(k.Kind).demand += k.Demand
	}
	for _, k := range stats.Kinds() {
		f := m.samplesOf(k.Kind)
		if f == nil { // the status does not show the kind
			continue
		}
		f.attempts.Add(&k.Attempts)
		if k.Queued > k.Scheduled+k.Held { // a snoozed job counts if it stops its kind
			f.dueKinds = append(f.dueKinds, k.Kind)
		}
	}
	for _, f := range m {
		oldest, err := stats.OldestTaskOf(ctx, f.dueKinds)
		if err != nil {
			return nil, err
		}
		if !oldest.IsZero() {
			f.oldestAge = max(status.Now.Sub(oldest), 0)
		}
	}
	return m, nil
}

// samplesOf returns the statistics that a kind counts towards, or nil if there are none.
func (m kindMetrics) samplesOf(kind string) *kindSamples { return cmp.Or(m[kind], m[""]) }

func (kindMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- attemptsDesc
	ch <- durationDesc
	ch <- oldestReadyDesc
	ch <- demandDesc
}

func (m kindMetrics) Collect(ch chan<- prometheus.Metric) {
	for kind, f := range m {
		a := &f.attempts
		for outcome, n := range map[string]int64{"completed": a.Completed, "failed": a.Failed, "lost": a.Lost, "snoozed": a.Snoozed} {
			ch <- prometheus.MustNewConstMetric(attemptsDesc, prometheus.CounterValue, float64(n), kind, outcome)
		}
		buckets := map[float64]uint64{}
		var sum uint64
		for i, bound := range jobs.DurationBuckets {
			sum += uint64(a.Buckets[i])
			buckets[bound] = sum
		}
		ch <- prometheus.MustNewConstHistogram(durationDesc, uint64(a.Completed+a.Failed), a.Seconds, buckets, kind)
		ch <- prometheus.MustNewConstMetric(oldestReadyDesc, prometheus.GaugeValue, f.oldestAge.Seconds(), kind)
		ch <- prometheus.MustNewConstMetric(demandDesc, prometheus.GaugeValue, float64(f.demand), kind)
	}
}
