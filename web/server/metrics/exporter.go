package metrics

import (
	"cmp"
	"net/http"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// Config has the sources of the metrics that are not in the status.
type Config struct {
	Kinds     KindStats
	Admission func() admission.Stats
}

// Exporter serves the metrics of a node. It is safe for concurrent use.
type Exporter struct {
	kinds          KindStats
	process        *prometheus.Registry // the metrics that do not depend on a status
	binaryRequests *prometheus.CounterVec
	binaryBytes    *prometheus.CounterVec
}

// New returns an Exporter of cfg. Its private registries keep out the metrics that libraries register globally.
func New(cfg Config) *Exporter {
	e := &Exporter{
		kinds:   cfg.Kinds,
		process: prometheus.NewRegistry(),
		binaryRequests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "workmanager_worker_binary_requests_total", Help: "Requests for the worker binary, by architecture and status."}, []string{"arch", "code"}),
		binaryBytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "workmanager_worker_binary_bytes_total", Help: "Bytes of the worker binary sent, by architecture."}, []string{"arch"}),
	}
	e.process.MustRegister(admissionMetrics(cfg.Admission), e.binaryRequests, e.binaryBytes)
	e.process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return e
}

// CountBinaryRequest counts a request for the worker binary by its HTTP status.
func (e *Exporter) CountBinaryRequest(arch string, status int) {
	e.binaryRequests.WithLabelValues(arch, strconv.Itoa(status)).Inc()
}

// CountBinaryBytes counts bytes of the worker binary that were sent.
func (e *Exporter) CountBinaryBytes(arch string, n int64) {
	e.binaryBytes.WithLabelValues(arch).Add(float64(n))
}

// Serve responds with all metrics, unless it returns an error. Only the kinds in status appear as labels.
func (e *Exporter) Serve(w http.ResponseWriter, r *http.Request, status api.Status) error {
	kinds, err := readKindMetrics(r.Context(), e.kinds, &status)
	if err != nil {
		return err
	}
	node := prometheus.NewRegistry()
	if err := cmp.Or(node.Register(snapshot{status}), node.Register(kinds)); err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "no-store")
	promhttp.HandlerFor(prometheus.Gatherers{node, e.process}, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	return nil
}

// descs returns the descriptions of statusMetrics, in their order.
var descs = sync.OnceValue(func() []*prometheus.Desc {
	d := make([]*prometheus.Desc, len(statusMetrics))
	for i, f := range statusMetrics {
		d[i] = prometheus.NewDesc(f.name, f.help, f.labels, nil)
	}
	return d
})

// snapshot is a collector for one Status. Each scrape reads a single Status, so that its metrics are
// consistent.
type snapshot struct{ status api.Status }

// Describe implements prometheus.Collector.
func (snapshot) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs() {
		ch <- d
	}
	ch <- commitDesc
}

// commitDesc describes the only histogram that is read from the status.
var commitDesc = prometheus.NewDesc("workmanager_store_commit_duration_seconds",
	"Duration of the store's commits, including the wait for the disk.", nil, nil)

func commitHistogram(c api.CommitStatus) prometheus.Metric {
	buckets := make(map[float64]uint64, len(c.Buckets))
	for _, b := range c.Buckets {
		buckets[b.Seconds] = uint64(max(b.Count, 0))
	}
	return prometheus.MustNewConstHistogram(commitDesc, uint64(max(c.Count, 0)), c.Seconds, buckets)
}

// Collect implements prometheus.Collector.
func (c snapshot) Collect(ch chan<- prometheus.Metric) {
	for i, f := range statusMetrics {
		f.read(&c.status, func(v float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(descs()[i], f.kind, v, labels...)
		})
	}
	ch <- commitHistogram(c.status.SinceStart.Commits)
}
