package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// Config holds the settings of Queue.
type Config struct {
	Dir         string        // parent of the temporary folder for the databases
	Duration    time.Duration // duration of each load test
	Generator   string        // "wrk", "go" or "auto"
	Connections int
	Jobs        int               // number of jobs per batch
	Waiting     int               // backlog size for the memory figures; 0 skips the figures
	Only        []string          // parts to measure; empty means all
	OnPart      func(name string) // called before each part
}

// Figure is one measurement.
type Figure struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Unit     string  `json:"unit"`
	Note     string  `json:"note,omitempty"`
	Baseline string  `json:"baseline,omitempty"`
	Ratio    float64 `json:"ratio,omitempty"` // Value divided by the baseline's value
	// IsMissing means that this system cannot measure the figure.
	IsMissing bool `json:"not_measured,omitempty"`
}

type queueBench struct {
	Config
	figures []Figure
}

// Queue runs load tests against nodes started from the running binary, and returns the figures.
func Queue(ctx context.Context, cfg Config) (_ []Figure, err error) {
	if cfg.Dir, err = os.MkdirTemp(cfg.Dir, "workmanager-bench-"); err != nil {
		return nil, fmt.Errorf("create a folder for the databases: %w", err)
	}
	defer os.RemoveAll(cfg.Dir)

	b := &queueBench{Config: cfg}
	for _, part := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"enqueue", b.measureEnqueueRate}, {"batch", b.measureBatches}, {"tiny", b.measureTinyJobs}, {"remote", b.measureRemoteWorker}, {"large", b.measureLargeBodies}, {"idle", b.measureIdleLatency}, {"waiting", b.measureBacklog},
	} {
		if len(cfg.Only) > 0 && !slices.Contains(cfg.Only, part.name) {
			continue
		}
		cfg.OnPart(part.name)
		if err := part.run(ctx); err != nil {
			return nil, fmt.Errorf("measure %s: %w", part.name, err)
		}
	}

	return b.figures, nil
}

// ServeBare serves an empty handler until ctx is done, as the baseline for PUT /enqueue.
func ServeBare(ctx context.Context, addr string) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })}
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func (b *queueBench) add(f Figure) { b.figures = append(b.figures, f) }

// startNode starts a node with a new data folder.
func (b *queueBench) startNode(ctx context.Context, name string, args ...string) (*child, error) {
	dir, err := os.MkdirTemp(b.Dir, name+"-")
	if err != nil {
		return nil, fmt.Errorf("create a folder for a node: %w", err)
	}
	c, _, err := spawnNode(ctx, dir, args...)
	return c, err
}

func (b *queueBench) measureEnqueueRate(ctx context.Context) error {
	body := bytes.Repeat([]byte{'x'}, 64)
	var conditions string
	base, got, err := b.withBaseline(ctx,
		func() (float64, error) {
			bare, _, err := spawn(ctx, "bench", "bare")
			if err != nil {
				return 0, err
			}
			l, err := put(ctx, b.Generator, bare.url+"/", body, b.Connections, b.Duration)
			conditions = fmt.Sprintf("%s, %d connections, 64 B bodies", l.Generator, b.Connections)
			return l.Rate, errors.Join(err, bare.stop())
		},
		func() (load, error) { return b.measureEnqueue(ctx, "enqueue", body) })
	if err != nil {
		return err
	}

	b.add(Figure{Name: "bare net/http handler", Value: base, Unit: "requests/s", Note: conditions})
	b.add(Figure{Name: "PUT /enqueue, one node", Value: got.Rate, Unit: "jobs/s", Baseline: "bare handler", Ratio: got.Rate / base,
		Note: fmt.Sprintf("%s, p50 %s, p99 %s", conditions, got.P50.Round(time.Microsecond), got.P99.Round(time.Microsecond))})
	return nil
}

// withBaseline measures three times and returns the medians. The baseline is taken before and
// after each measurement, because the machine's speed may drift.
func (b *queueBench) withBaseline(ctx context.Context, baseline func() (float64, error), measure func() (load, error)) (float64, load, error) {
	var bases []float64
	var loads []load
	for i := range 4 {
		base, err := baseline()
		if err != nil {
			return 0, load{}, err
		}
		bases = append(bases, base)
		if i == 3 || ctx.Err() != nil {
			break
		}

		l, err := measure()
		if err != nil {
			return 0, load{}, err
		}
		loads = append(loads, l)
	}

	slices.SortFunc(loads, func(x, y load) int { return cmp.Compare(x.Rate, y.Rate) })
	return median(bases), loads[len(loads)/2], ctx.Err()
}

// median returns the median of values, which must not be empty.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// measureEnqueue measures PUT /enqueue on a new node without workers.
func (b *queueBench) measureEnqueue(ctx context.Context, name string, body []byte) (load, error) {
	n, err := b.startNode(ctx, name, "--workers", "0")
	if err != nil {
		return load{}, err
	}
	l, err := put(ctx, b.Generator, n.url+"/enqueue?iterations=1000", body, b.Connections, b.Duration)
	if err := errors.Join(err, n.stop()); err != nil {
		return load{}, err
	}
	if l.Errors > 0 {
		return load{}, fmt.Errorf("%d requests were refused", l.Errors)
	}
	return l, nil
}

func (b *queueBench) measureBatches(ctx context.Context) error {
	base, got, err := b.withBaseline(ctx,
		func() (float64, error) {
			dir, err := os.MkdirTemp(b.Dir, "bare-")
			if err != nil {
				return 0, err
			}
			return store.BareInsert(ctx, dir, 1024, b.Duration/2)
		},
		func() (load, error) {
			n, err := b.startNode(ctx, "batch", "--workers", "0")
			if err != nil {
				return load{}, err
			}
			took, err := submit(ctx, n.url, b.Jobs, 1000)
			return load{Rate: float64(b.Jobs) / took.Seconds()}, errors.Join(err, n.stop())
		})
	if err != nil {
		return err
	}

	b.add(Figure{Name: "bare SQLite insert", Value: base, Unit: "rows/s", Note: "transactions of 1,024 rows, no index"})
	b.add(Figure{Name: "POST /v1/jobs/batch, one node", Value: got.Rate, Unit: "jobs/s", Baseline: "bare SQLite", Ratio: got.Rate / base,
		Note: fmt.Sprintf("%d jobs, one connection, replies read", b.Jobs)})
	return nil
}

// submit sends n distinct jobs as one batch and reads every reply.
func submit(ctx context.Context, url string, n int, iterations uint64) (time.Duration, error) {
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // never fails

	r, w := io.Pipe()
	go func() {
		out := bufio.NewWriterSize(w, 64<<10)
		var data [16]byte
		copy(data[8:], seed[:])
		line := make([]byte, 0, 128)
		for i := range n {
			binary.BigEndian.PutUint64(data[:], uint64(i))
			line = append(line[:0], `{"data":"`...)
			line = base64.StdEncoding.AppendEncode(line, data[:])
			line = fmt.Appendf(line, `","iterations":%d}`+"\n", iterations)
			if _, err := out.Write(line); err != nil {
				return // the request has failed and reports the error
			}
		}
		w.CloseWithError(out.Flush()) //nolint:errcheck // always nil
	}()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/jobs/batch", r)
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", api.MediaNDJSON)

	begin := time.Now()
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()

	lines, failed := 0, 0
	in := bufio.NewReaderSize(res.Body, 64<<10)
	for {
		line, err := in.ReadSlice('\n')
		if err == io.EOF {
			break
		}
		if err != nil {
			return 0, fmt.Errorf("read replies: %w", err)
		}
		lines++
		if bytes.Contains(line, []byte(`"error"`)) {
			failed++
		}
	}

	if lines != n || failed > 0 {
		return 0, fmt.Errorf("got %d replies for %d jobs, %d of them errors", lines, n, failed)
	}
	return time.Since(begin), nil
}

func (b *queueBench) measureTinyJobs(ctx context.Context) error {
	var rates []float64
	for range 3 {
		rate, err := b.measureTinyJobsOnce(ctx)
		if err != nil {
			return err
		}
		rates = append(rates, rate)
	}
	slices.Sort(rates)
	b.add(Figure{Name: "tiny jobs, end to end", Value: rates[1], Unit: "jobs/s",
		Note: fmt.Sprintf("%d jobs of 2 iterations by batch, leased, computed, every result read", b.Jobs)})
	return nil
}

func (b *queueBench) measureTinyJobsOnce(ctx context.Context) (float64, error) {
	n, err := b.startNode(ctx, "tiny")
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	sent := make(chan error, 1)
	go func() {
		_, err := submit(ctx, n.url, b.Jobs, 2)
		sent <- err
	}()
	err = followResults(ctx, n.url, b.Jobs)
	took := time.Since(begin)
	return float64(b.Jobs) / took.Seconds(), errors.Join(err, <-sent, n.stop())
}

// followResults reads the result feed up to n results.
func followResults(ctx context.Context, url string, n int) error {
	cursor := ""
	for got := 0; got < n; {
		var page api.ResultList
		if err := getJSON(ctx, fmt.Sprintf("%s/v1/results?limit=10000&wait=10s&after=%s", url, cursor), &page); err != nil {
			return err
		}
		if len(page.Results) == 0 {
			return fmt.Errorf("no progress for 10 s after %d of %d results", got, n)
		}
		got += len(page.Results)
		cursor = page.Cursor
	}
	return nil
}

func getJSON(ctx context.Context, url string, to any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", url, res.Status)
	}
	return json.NewDecoder(res.Body).Decode(to)
}

func (b *queueBench) measureLargeBodies(ctx context.Context) error {
	const size = 256 << 10
	body := bytes.Repeat([]byte{'x'}, size)
	base, got, err := b.withBaseline(ctx,
		func() (float64, error) { return hashRate(body, b.Duration/2), nil },
		func() (load, error) { return b.measureEnqueue(ctx, "large", body) })
	if err != nil {
		return err
	}
	b.add(Figure{Name: "bare SHA-512", Value: base * size / 1e6, Unit: "MB/s", Note: fmt.Sprintf("256 KiB bodies, %d cores", hashworker.CPUs())})
	b.add(Figure{Name: "PUT /enqueue of 256 KiB", Value: got.Rate * size / 1e6, Unit: "MB/s", Baseline: "bare SHA-512", Ratio: got.Rate / base,
		Note: fmt.Sprintf("%s, %d connections", got.Generator, b.Connections)})
	return nil
}

// hashRate returns how many times per second all cores together can hash body.
func hashRate(body []byte, duration time.Duration) float64 {
	var mu sync.Mutex // guards sum
	var sum float64
	var wg sync.WaitGroup
	for range hashworker.CPUs() {
		wg.Go(func() {
			n, begin := 0, time.Now()
			for time.Since(begin) < duration {
				v := sha512.Sum512(body)
				n++
				runtime.KeepAlive(v)
			}

			mu.Lock()
			defer mu.Unlock()
			sum += float64(n) / time.Since(begin).Seconds()
		})
	}
	wg.Wait()
	return sum
}

func (b *queueBench) measureIdleLatency(ctx context.Context) error {
	n, err := b.startNode(ctx, "idle")
	if err != nil {
		return err
	}

	var took []time.Duration
	for i := range 300 {
		begin := time.Now()
		if err := runOneJob(ctx, n.url, fmt.Sprintf("job %d of %s", i, b.Dir)); err != nil {
			return errors.Join(err, n.stop())
		}
		took = append(took, time.Since(begin))
	}

	slices.Sort(took)
	b.add(Figure{Name: "idle: enqueue to result, p50", Value: float64(took[len(took)/2].Microseconds()) / 1e3, Unit: "ms",
		Note: fmt.Sprintf("%d jobs of 2 iterations one by one, p99 %s", len(took), took[len(took)*99/100].Round(time.Microsecond))})
	return n.stop()
}

func runOneJob(ctx context.Context, url, data string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url+"/enqueue?iterations=2", bytes.NewReader([]byte(data)))
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()

	var id api.WorkID
	if err := json.NewDecoder(res.Body).Decode(&id); err != nil {
		return err
	}

	var j api.Job
	if err := getJSON(ctx, url+"/v1/jobs/"+id.ID+"?wait=10s", &j); err != nil {
		return err
	}
	if j.Value == "" {
		return fmt.Errorf("job %s is %s after 10 s", j.ID, j.State)
	}
	return nil
}

func (b *queueBench) measureBacklog(ctx context.Context) error {
	if b.Waiting == 0 {
		return nil
	}

	dir := filepath.Join(b.Dir, "backlog")
	n, _, err := spawnNode(ctx, dir)
	if err != nil {
		return err
	}
	if _, err := submit(ctx, n.url, b.Waiting, 1<<40); err != nil {
		return errors.Join(err, n.stop())
	}

	conditions := fmt.Sprintf("%d waiting jobs", b.Waiting)
	loaded := n.rssBytes()
	if err := n.stop(); err != nil {
		return err
	}

	n, startupTime, err := spawnNode(ctx, dir)
	if err != nil {
		return err
	}

	var took []time.Duration
	for range 200 {
		begin := time.Now()
		var s api.Status
		if err := getJSON(ctx, n.url+"/status", &s); err != nil {
			return errors.Join(err, n.stop())
		}
		took = append(took, time.Since(begin))
	}
	slices.Sort(took)

	b.add(Figure{Name: "resident memory", Value: float64(loaded) / 1e6, Unit: "MB", Note: conditions + ", right after submission"})
	b.add(Figure{Name: "resident memory, restarted", Value: float64(n.rssBytes()) / 1e6, Unit: "MB", Note: conditions})
	b.add(Figure{Name: "start-up", Value: startupTime.Seconds(), Unit: "s", Note: conditions + ", until /readyz responds"})
	b.add(Figure{Name: "GET /status, p50", Value: float64(took[len(took)/2].Microseconds()) / 1e3, Unit: "ms",
		Note: fmt.Sprintf("%s, workers busy, p99 %s", conditions, took[len(took)*99/100].Round(time.Microsecond))})
	return n.stop()
}
