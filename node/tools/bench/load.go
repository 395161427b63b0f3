package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

// load is the result of a load generator.
type load struct {
	Generator string        `json:"generator"`
	Rate      float64       `json:"per_second"`
	P50       time.Duration `json:"p50_ns"`
	P99       time.Duration `json:"p99_ns"`
	Errors    int           `json:"errors"`
}

// put sends PUT requests to url over several connections. It prefers wrk, which needs less CPU time than the
// built-in generator, and so leaves more for the node.
func put(ctx context.Context, generator, url string, body []byte, connections int, duration time.Duration) (load, error) {
	if _, err := exec.LookPath("wrk"); err == nil && generator != "go" {
		return putWrk(ctx, url, body, connections, duration)
	}
	if generator == "wrk" {
		return load{}, errors.New("wrk not found: install it, or use --generator go")
	}
	return putGo(ctx, url, body, connections, duration)
}

var (
	wrkRate   = lazyregexp.New(`Requests/sec:\s+([0-9.]+)`)
	wrkP50    = lazyregexp.New(`50%\s+([0-9.]+(?:us|ms|s))`)
	wrkP99    = lazyregexp.New(`99%\s+([0-9.]+(?:us|ms|s))`)
	wrkErrors = lazyregexp.New(`Non-2xx or 3xx responses: ([0-9]+)`)
)

func putWrk(ctx context.Context, url string, body []byte, connections int, duration time.Duration) (load, error) {
	script, err := os.CreateTemp("", "workmanager-bench-*.lua")
	if err != nil {
		return load{}, fmt.Errorf("write the wrk script: %w", err)
	}
	defer os.Remove(script.Name())
	_, err = fmt.Fprintf(script, "wrk.method = 'PUT'\nwrk.body = string.rep('x', %d)\nwrk.headers['Content-Type'] = 'application/octet-stream'\n", len(body))
	if err := errors.Join(err, script.Close()); err != nil {
		return load{}, fmt.Errorf("write the wrk script: %w", err)
	}

	out, err := exec.CommandContext(ctx, "wrk", "-t1", fmt.Sprint("-c", connections), fmt.Sprintf("-d%ds", max(int(duration.Seconds()), 1)), "--latency", "-s", script.Name(), url).CombinedOutput()
	if err != nil {
		return load{}, fmt.Errorf("wrk: %w: %s", err, out)
	}

	l := load{Generator: "wrk"}
	if m := wrkRate.FindSubmatch(out); m != nil {
		l.Rate, _ = strconv.ParseFloat(string(m[1]), 64) // the pattern is a number
	} else {
		return load{}, fmt.Errorf("wrk printed no rate: %s", out)
	}
	for _, q := range []struct {
		re *lazyregexp.Regexp
		to *time.Duration
	}{{wrkP50, &l.P50}, {wrkP99, &l.P99}} {
		if m := q.re.FindSubmatch(out); m != nil {
			*q.to, _ = time.ParseDuration(string(m[1])) // the pattern is a duration
		}
	}
	if m := wrkErrors.FindSubmatch(out); m != nil {
		l.Errors, _ = strconv.Atoi(string(m[1])) // the pattern is a number
	}

	return l, nil
}

// putGo is the built-in generator. Each connection has one request in flight.
func putGo(ctx context.Context, url string, body []byte, connections int, duration time.Duration) (load, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, bytes.NewReader(body))
	if err != nil {
		return load{}, err
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	var raw bytes.Buffer
	if err := req.Write(&raw); err != nil {
		return load{}, err
	}

	end := time.Now().Add(duration)
	var mu sync.Mutex // guards all, failed and first
	var all []time.Duration
	var failed int
	var first error
	var wg sync.WaitGroup
	begin := time.Now()
	for range connections {
		wg.Go(func() {
			took, bad, err := putLoop(ctx, req.URL.Host, raw.Bytes(), end)
			mu.Lock()
			defer mu.Unlock()
			all, failed = append(all, took...), failed+bad
			if first == nil {
				first = err
			}
		})
	}
	wg.Wait()

	if first != nil || len(all) == 0 {
		return load{}, fmt.Errorf("load %s: %w", url, first)
	}

	slices.Sort(all)
	return load{Generator: "go", Rate: float64(len(all)) / time.Since(begin).Seconds(), P50: all[len(all)/2], P99: all[len(all)*99/100], Errors: failed}, nil
}

// putLoop sends the encoded request raw over one connection, again and again until end. It returns each request's
// latency, and the number of responses that were not 2xx.
func putLoop(ctx context.Context, host string, raw []byte, end time.Time) (took []time.Duration, failed int, err error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", host)
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close()

	r := bufio.NewReader(conn)
	for ctx.Err() == nil {
		sent := time.Now()
		if sent.After(end) {
			break
		}

		if _, err := conn.Write(raw); err != nil {
			return took, failed, err
		}
		res, err := http.ReadResponse(r, nil)
		if err != nil {
			return took, failed, err
		}
		if _, err := io.Copy(io.Discard, res.Body); err != nil {
			return took, failed, err
		}

		if res.StatusCode/100 != 2 {
			failed++
		}
		took = append(took, time.Since(sent))
	}
	return took, failed, nil
}
