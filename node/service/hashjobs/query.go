package hashjobs

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"time"

	peersync "workmanager/sync"
)

// queryPeer calls the peer's queryHandler for a topic.
func queryPeer[Out any](ctx context.Context, pair *peersync.Engine, topic string, in any) (Out, error) {
	return queryPeerWithin[Out](ctx, pair, statsTimeout, topic, in)
}

func queryPeerWithin[Out any](ctx context.Context, pair *peersync.Engine, timeout time.Duration, topic string, in any) (out Out, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	arg, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	body, err := pair.Query(ctx, topic, string(arg))
	if err != nil {
		return out, err
	}
	defer body.Close() //nolint:errcheck // read-only
	err = json.NewDecoder(body).Decode(&out)
	return out, err
}

// queryHandler serves a query whose argument and response are JSON.
func queryHandler[In, Out any](serve func(context.Context, In) (Out, error)) peersync.QueryHandler {
	return func(ctx context.Context, arg string) (io.ReadCloser, error) {
		var in In
		if err := json.Unmarshal([]byte(arg), &in); err != nil {
			return nil, err
		}
		out, err := serve(ctx, in)
		if err != nil {
			return nil, err
		}
		text, err := json.Marshal(out)
		return io.NopCloser(bytes.NewReader(text)), err
	}
}

// sharedLoad returns the load of a peer that serves fetches and forwarded reports. It returns zero, with nil Heads, if
// the peer is away or behind.
func sharedLoad(pair *peersync.Engine) peersync.Load {
	if pair.Paired() {
		if p := pair.Peer(); p.LoadFresh && p.Load.Heads != nil {
			return p.Load
		}
	}
	return peersync.Load{}
}
