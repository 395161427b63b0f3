package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/hashicorp/memberlist"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/sync/wire"
)

// delegate implements memberlist's callbacks, which run in memberlist's receive loop, and for
// membership under memberlist's lock. The callbacks must neither block nor call memberlist.
type delegate struct{ g *Agent }

var (
	_ memberlist.Delegate         = (*delegate)(nil)
	_ memberlist.EventDelegate    = (*delegate)(nil)
	_ memberlist.AliveDelegate    = (*delegate)(nil)
	_ memberlist.ConflictDelegate = (*delegate)(nil)
)

// NotifyAlive decides whether a node may enter the member list. It is called for every
// alive message of that node.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.g.cfg.Node {
		return nil // this node, or a node with its name: see NotifyConflict
	}
	if _, err := decodeMeta(n); err != nil {
		return d.g.refuse(n.Name, n.Address(), err.Error(), 0)
	}
	if ok, why := d.g.ev.Allowed(n.Name); !ok {
		return d.g.refuse(n.Name, n.Address(), why, 0)
	}
	d.g.mu.Lock()
	p := d.g.peer
	d.g.mu.Unlock()
	if p != nil && p.Node != n.Name {
		if ok, _ := d.g.ev.Allowed(p.Node); ok {
			return d.g.refuse(n.Name, n.Address(), "this node's peer is "+p.Node, 0)
		}
	}
	return nil
}

// NotifyJoin is called for a node that is new, or alive again.
func (d *delegate) NotifyJoin(n *memberlist.Node) { d.NotifyUpdate(n) }

// NotifyUpdate is called when a node's metadata has changed.
func (d *delegate) NotifyUpdate(n *memberlist.Node) {
	if n.Name == d.g.cfg.Node {
		return
	}
	m, err := decodeMeta(n)
	if err != nil {
		return // rejected by NotifyAlive
	}
	to := *n
	to.Addr, to.Meta = bytes.Clone(n.Addr), nil
	d.g.setPeer(&peer{Member: m, node: to})
}

// NotifyLeave is called for a node that is dead or has left.
func (d *delegate) NotifyLeave(n *memberlist.Node) {
	if n.Name != d.g.cfg.Node {
		d.g.clearPeer(n.Name)
	}
}

// NotifyConflict is called when two addresses claim one name. Often this is a single node that
// restarted at another address before its failure was detected.
func (d *delegate) NotifyConflict(listed, other *memberlist.Node) {
	why := fmt.Sprintf("same name as the node at %s", listed.Address())
	if other.Name == d.g.cfg.Node {
		why = "same name as this node"
		d.g.joinOften() // the peer has the other address under this name, and must learn ours once it drops that one
	}
	_ = d.g.refuse(other.Name, other.Address(), why, conflictDelay) // memberlist rejects the conflict itself
}

// NodeMeta returns this node's metadata.
func (d *delegate) NodeMeta(int) []byte { return d.g.meta }

// NotifyMsg handles a packet of the peer, or of any sender with the cluster's label: packets are
// anonymous.
func (d *delegate) NotifyMsg(b []byte) {
	p, ok := d.sender()
	switch {
	case !ok:
	case len(b) > 0 && b[0] == wire.PacketCopies:
		boot, _, err := wire.OpenPacket(b, wire.PacketCopies)
		if err != nil || boot != p.Boot || len(b) > wire.MaxPacket {
			d.g.dropped.Add(1)
			return
		}
		d.g.copiesIn.Add(1)
		d.g.ev.Copies(p.Node, bytes.Clone(b)) // b belongs to memberlist
	default:
		d.handleHint(p, b)
	}
}

// LocalState returns the data for memberlist's periodic state exchange: a hint, so that a lost hint is
// replaced within seconds.
func (d *delegate) LocalState(bool) []byte {
	d.g.mu.Lock()
	h, muted := d.g.hint, d.g.muted
	d.g.mu.Unlock()
	if muted || d.g.cfg.Head == nil {
		return nil
	}
	return wire.AppendHint(nil, d.g.cfg.Boot, d.g.cfg.Head(), h.Waiting, h.FreeWorkers)
}

// MergeRemoteState handles the LocalState of the other node.
func (d *delegate) MergeRemoteState(b []byte, _ bool) {
	if p, ok := d.sender(); ok && len(b) > 0 {
		d.handleHint(p, b)
	}
}

// GetBroadcasts returns nothing: we send to the peer directly.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

// sender returns the peer, which is assumed to be the sender of any incoming data. It returns false if the data must be
// dropped, because there is no peer or gossip is muted.
func (d *delegate) sender() (*peer, bool) {
	d.g.mu.Lock()
	p, silent := d.g.peer, d.g.muted && d.g.everNotified
	d.g.mu.Unlock()
	if p == nil && !silent {
		d.g.dropped.Add(1)
	}
	return p, p != nil && !silent
}

func (d *delegate) handleHint(p *peer, b []byte) {
	h, err := wire.DecodeHint(b)
	if err != nil || h.Boot != p.Boot {
		d.g.dropped.Add(1)
		return
	}
	d.g.hintsIn.Add(1)
	d.g.ev.Hinted(p.Node, [8]byte(h.Boot[:8]), h.Head)
}

// metaVersion is the first byte of a node's metadata, which must fit in memberlist's 512 bytes. It is followed by:
//
//   - the boot ID (16 bytes) and the first 8 bytes of the store's ID;
//   - the lowest protocol, the highest protocol and the schema, each as a uvarint;
//   - the length of the API's host:port as a uvarint, and then that address.
//
// Later releases append fields, which earlier ones do not read; the version never
// changes. memberlist itself carries the node's name and gossip address.
const metaVersion = 1

func appendMeta(b []byte, cfg Config) ([]byte, error) {
	if _, err := apiAddr(cfg.API, net.IPv4zero); err != nil {
		return nil, err
	}
	b = append(b, metaVersion)
	b = append(b, cfg.Boot[:]...)
	b = append(b, cfg.Store[:8]...)
	b = binary.AppendUvarint(b, wire.ProtoMin)
	b = binary.AppendUvarint(b, wire.ProtoMax)
	b = binary.AppendUvarint(b, uint64(cfg.Schema))
	b = binary.AppendUvarint(b, uint64(len(cfg.API)))
	b = append(b, cfg.API...)
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("gossip: the API address has %d bytes, %d too many", len(cfg.API), len(b)-memberlist.MetaMaxSize)
	}
	return b, nil
}

var errMeta = errors.New("invalid node metadata")

// decodeMeta decodes another node's metadata.
func decodeMeta(n *memberlist.Node) (Member, error) {
	m := Member{Node: n.Name, Gossip: n.Address()}
	b := n.Meta
	if len(b) < 1+len(m.Boot)+len(m.Store8) || b[0] != metaVersion {
		return Member{}, errMeta
	}
	b = b[1:]
	b = b[copy(m.Boot[:], b):]
	b = b[copy(m.Store8[:], b):]
	var x [4]uint64 // lowest and highest protocol, schema, bytes of the API's address
	for i := range x {
		v, size := binary.Uvarint(b)
		if size <= 0 || v > 1<<31-1 {
			return Member{}, errMeta
		}
		x[i], b = v, b[size:]
	}
	if x[0] > x[1] || x[3] > uint64(len(b)) {
		return Member{}, errMeta
	}
	m.ProtoMin, m.ProtoMax, m.Schema = int(x[0]), int(x[1]), int(x[2])
	var err error
	if m.API, err = apiAddr(string(b[:x[3]]), n.Addr); err != nil {
		return Member{}, errMeta
	}
	return m, nil
}

// apiAddr returns the API address of a node at ip, given the advertised address.
func apiAddr(advertised string, ip net.IP) (string, error) {
	host, port, err := net.SplitHostPort(advertised)
	if err != nil {
		return "", fmt.Errorf("gossip: API address: %w", err)
	}
	if at := net.ParseIP(host); host == "" || at != nil && at.IsUnspecified() {
		host = ip.String()
	}
	return net.JoinHostPort(host, port), nil
}

// logWriter forwards memberlist's log. memberlist logs every failed probe, so each warning is
// repeated at most once a minute.
type logWriter struct{ g *Agent }

// foreignClusterLog matches memberlist's log line about a node of another cluster, for which there is no
// callback.
var foreignClusterLog = lazyregexp.New(`unacceptable label "` + labelPrefix + `([^"]*)": from=(\S+)`)

// Write logs a line of memberlist's.
func (w *logWriter) Write(line []byte) (int, error) {
	log := w.g.cfg.Log
	level, text, _ := strings.Cut(string(bytes.TrimSpace(line)), " ")
	text = strings.TrimPrefix(text, "memberlist: ")
	if x := foreignClusterLog.FindStringSubmatch(text); x != nil {
		_ = w.g.refuse("", x[2], "it belongs to cluster "+x[1], 0) // memberlist refuses it by itself
		level = ""
	}
	for _, s := range []string{
		"ignoring alive message", "Conflicting address", // the delegate has already reported these rejections
		"Refuting an alive message", // this node has restarted
	} {
		if strings.HasPrefix(text, s) {
			level = ""
		}
	}
	switch level {
	case "[WARN]", "[ERR]", "[ERROR]":
		kind := text[:min(len(text), 24)]
		if missed, ok := w.g.warnings.allow(kind, 0); ok {
			log.Warn("gossip", "says", text, "missed", missed)
			return len(line), nil
		}
	}
	log.Debug("gossip", "says", text)
	return len(line), nil
}
