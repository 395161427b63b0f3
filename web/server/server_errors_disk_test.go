package server_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
)

// Through a TCP balancer, only a new connection can reach the node that has room.
func TestDiskFull_closesTheConnection(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, node.Parts{}, func(cfg *node.Config) { cfg.Limits.ContentBytes = 8 << 10 })
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", n.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
		return conn
	}
	const head = "%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
	check := func(route, body string, isFull bool) (ticket string) {
		conn := dial()
		fmt.Fprintf(conn, head+"%s", route, len(body), body)
		resp := readResponse(t, conn)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil || strings.Contains(string(text), "disk_full") != isFull || resp.Close != isFull {
			t.Errorf("%s: closes = %v, want %v; %s, %v", route, resp.Close, isFull, text, err)
		}
		return resp.Header.Get(api.HeaderLease)
	}
	data := strings.Repeat("QUJD", 4<<10)
	const small = `{"kind":"k"}` + "\n"
	large := `{"kind":"k","data":"` + data + `"}` + "\n"
	for _, route := range []string{"POST /v1/jobs/batch", "POST /v1/jobs/batch?jobs=true"} {
		check(route, small+"nonsense\n", false)
		check(route, large+small, true)
	}
	ticket := check("POST /v1/work/k?lease=1h", "", false)
	check("PUT /v1/leases/"+ticket, data, true)
	check("POST /v1/leases", fmt.Sprintf(`{"lease":%q,"output":%q}`, ticket, data), true)
	check("POST /v1/leases", fmt.Sprintf(`{"lease":%q,"output":""}`, ticket), false)

	// A stream that has sent its header answers every line before it closes.
	conn := dial()
	fmt.Fprintf(conn, head+small, "POST /v1/jobs/batch", len(small+large+small))
	resp := readResponse(t, conn)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for _, step := range []struct{ want, next string }{{"queued", large}, {"disk_full", small}, {"queued", ""}} {
		if !lines.Scan() || !strings.Contains(lines.Text(), step.want) {
			t.Fatalf("reply %q, %v; want %s", lines.Text(), lines.Err(), step.want)
		}
		fmt.Fprint(conn, step.next)
	}
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Errorf("the connection stays open: %v", err)
	}
}
