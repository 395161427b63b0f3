package gossip

import (
	"bytes"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// FuzzDelegate: data from memberlist, be it a packet, a state or a node's
// metadata, comes from somebody who knows the key and may still be anything.
func FuzzDelegate(f *testing.F) {
	boot := jobs.ID{0x30}
	cfg := gossipTestConfig("b")
	cfg.Boot = boot
	meta, err := appendMeta(nil, cfg)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(wire.AppendHint(nil, boot, 1<<40, 1000, 8), meta, "b")
	f.Add(copiesPacket(boot, 200), meta, "b")
	f.Add([]byte{wire.PacketCopies}, []byte{metaVersion}, "")
	f.Add([]byte{}, []byte{}, "a")
	f.Fuzz(func(t *testing.T, packet, said []byte, name string) {
		h := &heard{}
		g := &Agent{cfg: gossipTestConfig("a"), ev: h, join: make(chan struct{}, 1), hints: make(chan struct{}, 1)}
		d := &delegate{g}
		n := &memberlist.Node{Name: name, Addr: net.IPv4(10, 0, 0, 2), Port: 7946, Meta: said}
		if d.NotifyAlive(n) == nil {
			d.NotifyJoin(n)
		}
		d.NotifyConflict(n, &memberlist.Node{Name: "a", Addr: net.IPv4(10, 0, 0, 3), Port: 1})
		d.NotifyMsg(packet)
		d.MergeRemoteState(packet, false)
		valid := packet
		if len(packet) >= packetHeader { // else chance never meets the checksum
			valid = setChecksum(bytes.Clone(packet))
			d.NotifyMsg(valid)
		}
		if m := h.said().members; len(m) > 0 && (m[0].Node != name || name == "a" || m[0].API == "") {
			t.Errorf("a node of name %q that says %x is %+v", name, said, m[0])
		}
		for _, heads := range h.said().heads {
			if hint, err := wire.DecodeHint(valid); err != nil || hint.Head != heads {
				t.Errorf("%x: told of head %d", packet, heads)
			}
		}
		if len(h.said().members) == 0 && len(h.said().heads)+len(h.said().packets) > 0 {
			t.Errorf("%x of nobody's was heard", packet)
		}
		d.NotifyLeave(n)
		if strings.TrimSpace(name) != "" && g.peer != nil && g.peer.Node == name {
			t.Errorf("%q has left and is there", name)
		}
	})
}
