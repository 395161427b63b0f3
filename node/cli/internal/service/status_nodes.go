package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
	"workmanager/web/client/workloop"
)

// OtherNodeWait is how long the other addresses may take once a node has answered. Only tests change it.
var OtherNodeWait = time.Second

// nodeClients has a client for each address.
type nodeClients []*client.Client

// splitClient returns a client for each address of cl, or cl itself if it has only one or is invalid.
func splitClient(c *cli.Context, cl *client.Client) (all nodeClients) {
	if len(cl.URLs) < 2 || cl.Check() != nil {
		return nodeClients{cl}
	}
	for _, url := range cl.URLs {
		one := term.NewClient(c, []string{url})
		one.WaitMax = 100 * time.Millisecond // the retries must end within OtherNodeWait, or their error is lost
		all = append(all, one)
	}
	return all
}

func (all nodeClients) close() {
	for _, cl := range all {
		cl.Close()
	}
}

// nodeAnswers has the status of each node that has answered, in the order of the addresses.
type nodeAnswers struct {
	statuses []api.Status
	client   *client.Client // of statuses[0]
	failures []error        // one for each address that has failed
}

// status asks all addresses at once. It fails only if none answers.
func (all nodeClients) status(ctx context.Context) (nodeAnswers, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	statuses, errs := make([]api.Status, len(all)), make([]error, len(all))
	var calls sync.WaitGroup
	for i, cl := range all {
		calls.Go(func() {
			statuses[i], errs[i] = cl.Status(ctx)
			if errs[i] == nil {
				time.AfterFunc(OtherNodeWait, cancel)
			}
		})
	}
	calls.Wait()

	var a nodeAnswers
	for i, cl := range all {
		isSameNode := func(s api.Status) bool { return s.Node == statuses[i].Node }
		switch {
		case errors.Is(errs[i], context.Canceled):
			a.failures = append(a.failures, fmt.Errorf("%s does not respond", workloop.RedactURL(cl.URLs[0])))
		case errs[i] != nil:
			a.failures = append(a.failures, fmt.Errorf("no status from %s (%w)", workloop.RedactURL(cl.URLs[0]), errs[i]))
		case !slices.ContainsFunc(a.statuses, isSameNode):
			a.statuses = append(a.statuses, statuses[i])
			a.client = cmp.Or(a.client, cl)
		}
	}
	if a.client == nil {
		return a, mostUsefulError(errs)
	}
	return a, nil
}

// mostUsefulError returns a node's refusal if there is one, and otherwise the errors of all addresses.
func mostUsefulError(errs []error) (all error) {
	for _, err := range errs {
		switch {
		case !errors.Is(err, client.ErrUnreachable):
			return err
		case all == nil:
			all = err
		default:
			all = fmt.Errorf("%w; %w", all, err)
		}
	}
	return all
}

// peer returns the status of the first node's peer, or nil if that has not answered.
func (a nodeAnswers) peer() *api.Status {
	for i := 1; i < len(a.statuses); i++ {
		if name := a.statuses[0].Peer.Node; name == "" || name == a.statuses[i].Node {
			return &a.statuses[i]
		}
	}
	return nil
}
