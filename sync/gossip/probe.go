package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// ProbeResult is the result of Probe. A nil error means that there was a response.
type ProbeResult struct {
	TCP, UDP error
	Took     time.Duration // round-trip time of the UDP ping
}

// probeTries is how many packets are sent before UDP counts as closed: one may be
// lost.
const probeTries = 3

// Probe checks whether gossip at addr, host:port, accepts a TCP connection and answers a UDP ping.
// Probe does not join, and so leaves no trace at the nodes. A node answers the ping only if the
// cluster and, with encryption, a key match.
func Probe(ctx context.Context, addr, cluster string, keys [][]byte, timeout time.Duration) ProbeResult {
	var p ProbeResult
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		p.TCP = err
	} else {
		// A node logs a warning for a stream without its label. The connection alone decides the result.
		_ = memberlist.AddLabelHeaderToStream(conn, labelPrefix+cluster)
		_ = conn.Close()
	}
	p.Took, p.UDP = ping(addr, cluster, keys, timeout)
	return p
}

// noMembers keeps the probe's member list empty. Otherwise the probe would list itself, and announce that with its ping.
type noMembers struct{}

func (noMembers) NotifyAlive(*memberlist.Node) error { return errors.New("a probe has no members") }

func ping(addr, cluster string, keys [][]byte, timeout time.Duration) (time.Duration, error) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return 0, err
	}
	out, err := net.DialUDP("udp", nil, to) // sends nothing; shows the local address of the packets
	if err != nil {
		return 0, err
	}
	from := out.LocalAddr().(*net.UDPAddr).IP.String()
	_ = out.Close() // nothing was sent

	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = "probe", labelPrefix+cluster
	c.BindAddr, c.BindPort, c.AdvertiseAddr, c.AdvertisePort = from, 0, from, 0
	c.ProbeTimeout = max(timeout/probeTries, 50*time.Millisecond)
	c.ProbeInterval = 2 * c.ProbeTimeout // how long to wait for a response
	c.EnableCompression = false
	c.Alive = noMembers{}
	c.Logger = log.New(io.Discard, "", 0)
	if len(keys) > 0 {
		if c.Keyring, err = memberlist.NewKeyring(keys, keys[0]); err != nil {
			return 0, fmt.Errorf("gossip keys: %w", err)
		}
	}

	list, err := memberlist.Create(c)
	if err != nil {
		return 0, fmt.Errorf("open a local port for the probe: %w", err)
	}
	defer list.Shutdown() //nolint:errcheck // the probe is over

	for range probeTries {
		begin := time.Now()
		if _, err = list.Ping("", to); err == nil {
			return time.Since(begin), nil
		}
	}
	if _, silent := errors.AsType[memberlist.NoPingResponseError](err); silent {
		err = fmt.Errorf("no answer in %s", timeout)
	}
	return 0, err
}
