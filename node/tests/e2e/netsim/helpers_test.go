//go:build linux

package netsim

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// side returns the command line of a side program.
func side(t testing.TB, name string, args ...string) []string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return append([]string{"env", sideEnv + "=" + name, self}, args...)
}

// sideGet prints the response from a URL.
func sideGet(args []string) error {
	client := http.Client{Timeout: 10 * time.Second}
	res, err := client.Get(args[0])
	if err != nil {
		return err
	}
	defer res.Body.Close()
	_, err = io.Copy(os.Stdout, res.Body)
	return err
}

// sideVictim creates a network and a process tree marked with its argument, reports that it is
// ready, and waits to be killed.
func sideVictim(args []string) error {
	n := Start(standaloneTB{}, 1)
	if err := n.Host("10.9.0.1").Start(processTree(args[0])); err != nil {
		return err
	}
	fmt.Println("ready")
	select {}
}

// standaloneTB implements the part of testing.TB that a Net needs outside a test.
type standaloneTB struct{ testing.TB }

func (standaloneTB) Helper() {}

func (standaloneTB) Cleanup(func()) {}

func (standaloneTB) Log(...any) {}

func (standaloneTB) Logf(string, ...any) {}

func (standaloneTB) Fatalf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(1)
}

// processTree returns a shell with one background child and one foreground child. The arguments of
// all three contain mark.
func processTree(mark string) *exec.Cmd {
	return exec.Command("sh", "-c", "sleep "+mark+" & sleep "+mark+"; true")
}

// markedPIDs returns the processes whose arguments contain mark. Zombies have no arguments.
func markedPIDs(t testing.TB, mark string) (pids []string) {
	t.Helper()
	names, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		b, err := os.ReadFile(name)
		if err == nil && bytes.Contains(b, []byte(mark)) && !bytes.Contains(b, []byte(os.Args[0])) { // the victim's arguments contain the mark too
			pids = append(pids, strings.Split(name, "/")[2])
		}
	}
	return pids
}

// pings holds the sequence numbers of echo replies in arrival order, and their round-trip times.
type pings struct {
	seq  []int
	took []time.Duration
}

func (p pings) median() time.Duration {
	took := slices.Sorted(slices.Values(p.took))
	if len(took) == 0 {
		return 0
	}
	return took[len(took)/2]
}

// ping sends count pings from a to b's kernel, one every 2 ms. It returns after most replies, or
// when no reply has arrived for 2 s after the last ping (10 s while there are fewer than least).
func ping(t *testing.T, a, b *Host, count, least, most int) (got pings) {
	t.Helper()
	c := listenPacket(t, a, "ip4:icmp", a.IP)
	defer c.Close()
	begin := time.Now()
	answered := make(chan struct{})
	var sent atomic.Bool
	var answers atomic.Int64
	patience := func() {
		d := 10 * time.Second
		if sent.Load() && answers.Load() >= int64(least) {
			d = 2 * time.Second // of silence; no more replies are expected
		}
		if err := c.SetReadDeadline(time.Now().Add(d)); err != nil {
			t.Error(err)
		}
	}
	go func() {
		defer close(answered)
		for buf := make([]byte, 2048); len(got.seq) < most; {
			patience()
			k, _, err := c.ReadFrom(buf)
			if err != nil {
				return // timed out
			}
			if m := buf[:k]; k == len(echo(0, 0)) && m[0] == 0 { // an echo reply
				got.seq = append(got.seq, int(m[6])<<8|int(m[7]))
				var at time.Duration
				for _, b := range m[8:] {
					at = at<<8 | time.Duration(b)
				}
				got.took = append(got.took, time.Since(begin)-at)
				answers.Add(1)
			}
		}
	}()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for seq := range count {
		if _, err := c.WriteTo(echo(seq, time.Since(begin)), &net.IPAddr{IP: net.ParseIP(b.IP)}); err != nil {
			t.Error(err)
		}
		<-tick.C
	}
	sent.Store(true)
	patience()
	<-answered
	return got
}

// echo returns an ICMP echo request that carries its send time.
func echo(seq int, at time.Duration) []byte {
	m := []byte{8, 0, 0, 0, 'w', 'm', byte(seq >> 8), byte(seq)}
	for shift := 56; shift >= 0; shift -= 8 {
		m = append(m, byte(at>>shift))
	}
	sum := 0
	for i := 0; i < len(m); i += 2 {
		sum += int(m[i])<<8 | int(m[i+1])
	}
	sum = sum&0xffff + sum>>16
	sum = ^(sum&0xffff + sum>>16)
	m[2], m[3] = byte(sum>>8), byte(sum)
	return m
}

// listenPacket opens a socket in a host and closes it when the test ends.
func listenPacket(t *testing.T, h *Host, network, addr string) net.PacketConn {
	t.Helper()
	var c net.PacketConn
	var err error
	h.Do(func() { c, err = net.ListenPacket(network, addr) })
	if err != nil {
		t.Fatalf("host %s: %v", h.IP, err)
	}
	t.Cleanup(func() { _ = c.Close() }) // ping may have closed it
	return c
}

// serve runs an HTTP server in a host that responds with size bytes.
func serve(t *testing.T, h *Host, port string, size int) {
	t.Helper()
	var l net.Listener
	var err error
	h.Do(func() { l, err = net.Listen("tcp", h.IP+":"+port) })
	if err != nil {
		t.Fatalf("host %s: %v", h.IP, err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(make([]byte, size)) // the client may have disconnected
	})}
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = srv.Serve(l) // returns on Close
	}()
	t.Cleanup(func() {
		_ = srv.Close()
		<-served
	})
}

// get fetches a URL from a host on a new connection and returns the size of the response.
func get(t *testing.T, h *Host, url string, timeout time.Duration) (int, error) {
	t.Helper()
	c := &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	res, err := c.Get(url)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return len(b), err
}

// arrives reports whether any of several datagrams from a reaches b. It waits longer if a datagram
// is expected.
func arrives(t *testing.T, a, b *Host, expected bool) bool {
	t.Helper()
	from, to := listenPacket(t, a, "udp4", a.IP+":0"), listenPacket(t, b, "udp4", b.IP+":7946")
	defer from.Close()
	defer to.Close()
	for range 5 {
		if _, err := from.WriteTo([]byte("hint"), to.LocalAddr()); err != nil {
			t.Error(err)
		}
	}
	d := 300 * time.Millisecond
	if expected {
		d = 10 * time.Second
	}
	if err := to.SetReadDeadline(time.Now().Add(d)); err != nil {
		t.Error(err)
	}
	k, _, err := to.ReadFrom(make([]byte, 100))
	return err == nil && k == 4
}

// devices counts the TUN devices of this process.
func devices(t testing.TB) (k int) {
	t.Helper()
	names, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if to, err := os.Readlink(name); err == nil && to == "/dev/net/tun" {
			k++
		}
	}
	return k
}

// namespaces returns the network and mount namespaces of all threads.
func namespaces(t testing.TB) (all []string) {
	t.Helper()
	names, err := filepath.Glob("/proc/self/task/*/ns/[nm][en]t")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if id, err := os.Readlink(name); err == nil { // a thread may have ended
			all = append(all, id)
		}
	}
	return all
}
