//go:build linux

package netsim

import (
	"bytes"
	"container/heap"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/node/tests/e2e/harness"
)

// runTimeout bounds a command that Run awaits, and queueTime what a link of
// limited rate holds back: it drops what would wait longer.
const (
	runTimeout = time.Minute
	queueTime  = 400 * time.Millisecond
)

// Net is a network of hosts, each a network namespace without a name whose one
// interface is a TUN device; the switch between them is this process. It takes
// root and is safe for concurrent use.
type Net struct {
	t       testing.TB
	closing sync.Once
	wake    chan struct{} // holds one: the first delayed packet is another one
	done    chan struct{} // closed by Close
	running sync.WaitGroup

	mu      sync.Mutex // guards what follows
	rng     *rand.Rand
	hosts   map[[4]byte]*Host
	links   map[link][]*limited
	delayed delayed
	pushed  uint64
	stats   Stats
}

// Stats counts packets since the start. Those in no field had no IPv4 header.
type Stats struct {
	Forwarded, Cut, Lost, Full, Dup, Corrupt, Reordered int
	Unknown                                             int // to no host of this network
}

// link is one direction between two hosts.
type link struct{ from, to *Host }

// limited is a rule with the instant until which its link is busy.
type limited struct {
	Rule
	busy time.Time
}

// Rule says what befalls the packets of one direction. Lost, duplicated,
// corrupted and reordered are independent of each other, each a probability.
type Rule struct {
	Cut                         bool
	Loss, Dup, Corrupt, Reorder float64
	Delay                       time.Duration
	Jitter                      time.Duration         // up to this much more, evenly: it reorders as well
	ReorderBy                   time.Duration         // what a reordered packet waits longer; 0 is 10 ms
	RateBps                     int64                 // bytes a second; 0 is no limit
	Match                       func(pkt []byte) bool // nil is every packet; it must not keep pkt
}

// String names what is set.
func (r Rule) String() string {
	var b strings.Builder
	say := func(set bool, format string, args ...any) {
		if set {
			fmt.Fprintf(&b, format+" ", args...)
		}
	}
	say(r.Cut, "cut")
	say(r.Loss > 0, "loss %v", r.Loss)
	say(r.Dup > 0, "dup %v", r.Dup)
	say(r.Corrupt > 0, "corrupt %v", r.Corrupt)
	say(r.Reorder > 0, "reorder %v by %v", r.Reorder, r.ReorderBy)
	say(r.Delay+r.Jitter > 0, "delay %v + %v", r.Delay, r.Jitter)
	say(r.RateBps > 0, "%d bytes/s", r.RateBps)
	say(r.Match != nil, "of some packets")
	return strings.TrimSpace(b.String())
}

// UDPOnly matches UDP.
func UDPOnly(p []byte) bool { return p[9] == syscall.IPPROTO_UDP }

// TCPPort matches TCP from or to a port.
func TCPPort(port uint16) func(p []byte) bool {
	return func(p []byte) bool {
		at := int(p[0]&15) * 4
		hi, lo := byte(port>>8), byte(port)
		return p[9] == syscall.IPPROTO_TCP && len(p) >= at+4 &&
			(p[at] == hi && p[at+1] == lo || p[at+2] == hi && p[at+3] == lo)
	}
}

// Need skips the test where there can be no switch.
func Need(t *testing.T) {
	t.Helper()
	harness.Need(t, true, "ip")
	if err := probeSwitch(); err != nil {
		t.Skipf("unsupported: no network of its own can be had: %v", err)
	}
}

var probeSwitch = sync.OnceValue(func() error {
	up := make(chan error, 1)
	onThread(func() {
		err := unshare()
		if err == nil {
			var tun *os.File
			if tun, err = openTUN(); err == nil {
				err = tun.Close()
			}
		}
		up <- err
	})
	return <-up
})

// New returns a network without hosts that ends with the test, or skips the
// test. The same seed gives the same fate to the same sequence of packets.
func New(t *testing.T, seed uint64) *Net {
	t.Helper()
	Need(t)
	return Start(t, seed)
}

func Start(t testing.TB, seed uint64) *Net {
	n := &Net{
		t: t, wake: make(chan struct{}, 1), done: make(chan struct{}),
		rng: rand.New(rand.NewPCG(seed, 0)), hosts: map[[4]byte]*Host{}, links: map[link][]*limited{},
	}
	t.Logf("network: seed %d", seed)
	n.running.Go(n.deliver)
	t.Cleanup(n.Close)
	return n
}

// Set gives packets from a to b these rules in place of those before; the first
// that matches counts, and without one a packet is forwarded at once. What a
// rule delays already is not called back.
func (n *Net) Set(a, b *Host, rules ...Rule) {
	n.t.Helper()
	n.t.Logf("network: %s to %s: %v", a.IP, b.IP, rules)
	var list []*limited
	for _, r := range rules {
		if r.ReorderBy == 0 {
			r.ReorderBy = 10 * time.Millisecond
		}
		list = append(list, &limited{Rule: r})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[link{a, b}] = list
}

// Both is Set in both directions; neither slows the other.
func (n *Net) Both(a, b *Host, rules ...Rule) {
	n.t.Helper()
	n.Set(a, b, rules...)
	n.Set(b, a, rules...)
}

// Heal removes all rules.
func (n *Net) Heal() {
	n.t.Helper()
	n.t.Log("network: healed")
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.links)
}

// Stats returns the counts so far.
func (n *Net) Stats() Stats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stats
}

// Close kills what runs in the hosts and ends them. It is called by the test's
// cleanup, may be called before, and returns when all is gone.
func (n *Net) Close() {
	n.closing.Do(func() {
		n.mu.Lock()
		hosts := slices.Collect(maps.Values(n.hosts))
		n.mu.Unlock()
		for _, h := range hosts {
			h.killAll()
		}
		close(n.done)
		for _, h := range hosts {
			_ = h.tun.Close() // ends its reader; nothing was written that could be lost
			<-h.gone
		}
		n.running.Wait()
	})
}

// forward sends one packet of a host on its way. It keeps nothing of p.
func (n *Net) forward(from *Host, p []byte) {
	if len(p) < 20 || p[0]>>4 != 4 {
		return
	}

	n.mu.Lock()
	to := n.hosts[[4]byte(p[16:20])]
	rules := n.links[link{from, to}]
	n.mu.Unlock()

	i := slices.IndexFunc(rules, func(r *limited) bool { return r.Match == nil || r.Match(p) })

	n.mu.Lock()
	atOnce := true
	switch {
	case to == nil:
		n.stats.Unknown++
		atOnce = false
	case i >= 0:
		atOnce = n.apply(rules[i], to, p)
	default:
		n.stats.Forwarded++
	}
	n.mu.Unlock()

	if atOnce {
		to.write(p)
	}
}

// apply does to a packet what a rule says and tells whether it is to be written
// at once: if not, it is dropped or in the queue. It is called under the lock.
func (n *Net) apply(r *limited, to *Host, p []byte) (atOnce bool) {
	if r.Cut {
		n.stats.Cut++
		return false
	}

	// Every packet draws all of them: another probability does not shift the others.
	lost, dup, corrupt, where, reorder, jitter := n.rng.Float64(), n.rng.Float64(), n.rng.Float64(),
		n.rng.Float64(), n.rng.Float64(), n.rng.Float64()
	if lost < r.Loss {
		n.stats.Lost++
		return false
	}
	if corrupt < r.Corrupt {
		n.stats.Corrupt++
		bit := int(where * float64(len(p)*8))
		p[bit/8] ^= 1 << (bit % 8)
	}

	now := time.Now()
	due := now
	if r.RateBps > 0 {
		if r.busy.Before(now) {
			r.busy = now
		}
		if r.busy.Sub(now) > queueTime {
			n.stats.Full++
			return false
		}
		r.busy = r.busy.Add(time.Duration(int64(len(p)) * int64(time.Second) / r.RateBps))
		due = r.busy
	}

	due = due.Add(r.Delay + time.Duration(jitter*float64(r.Jitter)))
	if reorder < r.Reorder {
		n.stats.Reordered++
		due = due.Add(r.ReorderBy)
	}

	n.stats.Forwarded++
	if atOnce = !due.After(now); !atOnce {
		n.push(due, to, p)
	}
	if dup < r.Dup {
		n.stats.Dup++
		n.push(due.Add(time.Millisecond), to, p)
	}
	return atOnce
}

// push delays a copy of a packet. It is called under the lock.
func (n *Net) push(due time.Time, to *Host, p []byte) {
	n.pushed++
	heap.Push(&n.delayed, packet{due, n.pushed, to, bytes.Clone(p)})
	if n.delayed[0].number == n.pushed {
		select {
		case n.wake <- struct{}{}:
		default: // woken already
		}
	}
}

// deliver writes delayed packets when they are due, until Close.
func (n *Net) deliver() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		wait := time.Hour
		var due []packet
		n.mu.Lock()
		for now := time.Now(); len(n.delayed) > 0; {
			if wait = n.delayed[0].due.Sub(now); wait > 0 {
				break
			}
			due = append(due, heap.Pop(&n.delayed).(packet))
			wait = time.Hour
		}
		n.mu.Unlock()

		for _, p := range due {
			p.to.write(p.data)
		}

		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-n.wake:
		case <-n.done:
			return
		}
	}
}

// packet is a delayed packet; delayed is a heap of them, the first due on top.
type packet struct {
	due    time.Time
	number uint64 // keeps those of one instant in order
	to     *Host
	data   []byte
}

type delayed []packet

func (d delayed) Len() int      { return len(d) }
func (d delayed) Swap(i, j int) { d[i], d[j] = d[j], d[i] }
func (d *delayed) Push(x any)   { *d = append(*d, x.(packet)) }
func (d delayed) Less(i, j int) bool {
	if c := d[i].due.Compare(d[j].due); c != 0 {
		return c < 0
	}
	return d[i].number < d[j].number
}

func (d *delayed) Pop() any {
	last := len(*d) - 1
	p := (*d)[last]
	(*d)[last] = packet{} // the array is not to hold its data
	*d = (*d)[:last]
	return p
}

// TwoHosts returns a network with two hosts.
func TwoHosts(t *testing.T, seed uint64) (n *Net, a, b *Host) {
	t.Helper()
	n = New(t, seed)
	return n, n.Host("10.9.0.1"), n.Host("10.9.0.2")
}
