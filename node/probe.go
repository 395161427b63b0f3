package node

import (
	"context"
	"fmt"
	"time"

	"workmanager/node/service/keys"
	"workmanager/sync/gossip"
)

// ProbeGossip checks whether gossip answers at addr, by TCP and by UDP. Nodes that use keys answer by UDP only if the
// parameter files names the directory with their gossip keys.
func ProbeGossip(ctx context.Context, addr, cluster string, files keys.Files, timeout time.Duration) (took time.Duration, tcp, udp error) {
	var ring [][]byte
	if files.Dir != "" {
		var err error
		if ring, err = keys.GossipKeys(files.Dir); err != nil {
			return 0, nil, fmt.Errorf("read the gossip key: %w", err)
		}
	}
	p := gossip.Probe(ctx, addr, cluster, ring, timeout)
	return p.Took, p.TCP, p.UDP
}
