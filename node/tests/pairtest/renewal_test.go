package pairtest

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

func TestRenewal_keepsDurationAtEitherNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tt := range map[string]struct{ leased, renewed, idle, want time.Duration }{
		"short":      {leased: 10 * time.Second, want: time.Minute},
		"long":       {leased: 10 * time.Minute, want: 10 * time.Minute},
		"lengthened": {leased: 10 * time.Second, renewed: time.Hour, want: time.Hour},
		"expired":    {leased: 70 * time.Second, idle: 80 * time.Second, want: 70 * time.Second},
	} {
		err := runVirtualPair(t, 1, func(p *virtualPair) {
			j, ticket := p.x.leaseNewFor(tt.leased)
			if tt.renewed > 0 {
				_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, tt.renewed, -1)
				p.must(err)
			}
			p.sleep(tt.idle)
			for _, n := range []*virtualNode{p.y, p.x, p.y, p.y, p.x, p.x} {
				p.sleep(2 * time.Second) // replicates the lease
				l, err := n.tasks.Dispatcher.Renew(p.ctx, ticket, 0, -1)
				p.must(err)
				p.require(l.Task.Period == tt.want, "%s renewed for %v, want %v", n, l.Task.Period, tt.want)
			}
			p.must(p.x.complete(j, ticket))
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
