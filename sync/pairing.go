package sync

import (
	"context"
	"fmt"
	"log/slog"

	"workmanager/sync/wire"
)

// pairing decides which node may be the peer. The peer's name is kept in the store.
type pairing struct {
	me        wire.Identity
	isJoining bool // Config.Join has an address
	store     Store
	log       *slog.Logger
}

// Paired reports whether there is a peer, or one is configured.
func (p *pairing) Paired() bool {
	return p.isJoining || p.store.Reading().Peer != ""
}

// First reports whether this node wins when both nodes decide concurrently. The node whose name sorts first wins.
func (p *pairing) First() bool { return p.me.Node < p.store.Reading().Peer }

// IsArbiter reports whether this node's name sorts before the peer's.
func (p *pairing) IsArbiter() bool { return p.me.Node < p.store.Reading().Peer }

// checkIdentity returns why a node with this identity cannot be the peer, or nil.
func (p *pairing) checkIdentity(id wire.Identity) *wire.Refusal {
	known := p.store.Reading().Peer
	switch {
	case id.Cluster != p.me.Cluster:
		return wire.Refusef(wire.RefusedCluster, "node %s is in cluster %q, but this node is in %q; give both the same --cluster", id.Node, id.Cluster, p.me.Cluster)
	case id.ProtoMin > wire.ProtoMax:
		return wire.Refusef(wire.RefusedProto, "node %s supports protocol versions %d to %d, this node %d to %d; upgrade the older node", id.Node, id.ProtoMin, id.ProtoMax, wire.ProtoMin, wire.ProtoMax)
	case id.Store == p.me.Store:
		return wire.Refusef(wire.RefusedSameStore, "node %s has a copy of the data directory of %s; empty one of the two directories", id.Node, p.me.Node)
	case id.Node == p.me.Node:
		return wire.Refusef(wire.RefusedSameNode, "two nodes are named %s; give one of them a different --name", id.Node)
	case known != "" && id.Node != known:
		return wire.Refusef(wire.RefusedStranger, "node %s is already paired with node %s; %s is a third node", p.me.Node, known, id.Node)
	case id.ProtoMax < wire.ProtoMin:
		return wire.Refusef(wire.RefusedTooOld, "node %s is too old to pair with node %s; stop node %[1]s, and upgrade it", id.Node, p.me.Node)
	}
	return nil
}

// storePeer stores a node that was admitted as the peer, if there was none.
func (p *pairing) storePeer(ctx context.Context, node string) error {
	if p.store.Reading().Peer == node {
		return nil
	}
	if err := p.store.SetPeer(ctx, node, "", ""); err != nil {
		return fmt.Errorf("record the peer: %w", err)
	}
	p.log.Info("peer found", "peer", node)
	return nil
}
