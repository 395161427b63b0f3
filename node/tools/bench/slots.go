package bench

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

// simulation is a set of worker slots that start no programs. For each job a slot sends the three
// requests of a worker that does not batch them: it leases the job, reads the action, and stores an output.
type simulation struct {
	slots       int
	jobDuration time.Duration      // duration of a job; shorter than a lease, so no renewal is needed
	onStart     func(input []byte) // optional; called concurrently

	completed atomic.Int64
	local     atomic.Int64 // completions that were acknowledged by one node only
	stop      context.CancelFunc
}

// hasEnoughFiles reports whether the limit on open files allows a connection for each slot, in this process
// and in the node.
func hasEnoughFiles(slots int) bool {
	var limit syscall.Rlimit
	return syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil || uint64(slots+slots/2+100) <= uint64(limit.Cur)
}

// simulate connects the slots of s to the nodes in turn. The slots work until s.stop is called.
func (b *programBench) simulate(ctx context.Context, s *simulation, nodes ...*child) error {
	ctx, s.stop = context.WithCancel(ctx)
	for i := range s.slots {
		host := strings.TrimPrefix(nodes[i%len(nodes)].url, "https://")
		var from net.Dialer
		if runtime.GOOS == "linux" { // use several source addresses, because a node limits the connections from each
			from.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(1+i/len(nodes)%8))}
		}
		conn, err := (&tls.Dialer{NetDialer: &from, Config: b.tls}).DialContext(ctx, "tcp", host)
		if err != nil {
			return fmt.Errorf("connect slot %d: %w", i+1, err)
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })

		c := &slotConn{conn: conn, in: bufio.NewReader(conn), headers: "Host: " + host + "\r\nAuthorization: Bearer " + b.token}
		b.running.Go(func() {
			if err := s.work(ctx, c, i); ctx.Err() == nil {
				b.fail(fmt.Errorf("simulated slot: %w", err))
			}
		})
	}
	return nil
}

// work runs slot i until an error occurs. Eight slots form a worker.
func (s *simulation) work(ctx context.Context, c *slotConn, i int) error {
	leasePath := fmt.Sprintf("/v1/work?wait=5s&lease=7s&cores=8&arch=%s&worker=w%d", runtime.GOARCH, i/8)
	jobDuration := s.jobDuration * time.Duration(i+1) / time.Duration(s.slots) // the first job is shortened, so that slots do not finish in waves

	for {
		res, input, err := c.do(ctx, http.MethodPost, leasePath, "")
		if err != nil {
			return err
		}
		if res.StatusCode != http.StatusOK {
			continue
		}

		lease := "/v1/leases/" + res.Header.Get(api.HeaderLease)
		if _, _, err := c.do(ctx, http.MethodGet, lease, ""); err != nil {
			return err
		}
		if s.onStart != nil {
			s.onStart(input)
		}

		time.Sleep(jobDuration)
		jobDuration = s.jobDuration
		if res, _, err = c.do(ctx, http.MethodPut, lease, res.Header.Get(api.HeaderJob)+"\n"); err != nil {
			return err
		}

		if res.StatusCode == http.StatusOK {
			if res.Header.Get(api.HeaderDurability) != "both" {
				s.local.Add(1)
			}
			s.completed.Add(1)
		}
	}
}

// slotConn is a minimal HTTP client. An http.Client would use much more of the CPU time that the node needs.
type slotConn struct {
	conn    net.Conn
	in      *bufio.Reader
	headers string
}

// do sends a request, and repeats it while the node is overloaded. 410 Gone (the lease has ended) is not an error.
func (c *slotConn) do(ctx context.Context, method, path, body string) (*http.Response, []byte, error) {
	for attempt := 1; ; attempt++ {
		if _, err := fmt.Fprintf(c.conn, "%s %s HTTP/1.1\r\n%s\r\nContent-Length: %d\r\n\r\n%s", method, path, c.headers, len(body), body); err != nil {
			return nil, nil, err
		}

		res, err := http.ReadResponse(c.in, nil)
		if err != nil {
			return nil, nil, err
		}
		reply, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode/100 == 2 || res.StatusCode == http.StatusGone {
			return res, reply, err
		}

		if res.Header.Get("Retry-After") == "" || res.Close || attempt == 30 {
			return nil, nil, fmt.Errorf("%s: %s: %s", method, res.Status, reply)
		}
		if err := ctxtime.Sleep(ctx, time.Second); err != nil {
			return nil, nil, err
		}
	}
}
