package pairtest

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"workmanager/jobs"
)

func byID(a, b jobs.ID) int { return bytes.Compare(a[:], b[:]) }

// Both nodes list the same jobs as leased, page by page,
// wherever they are leased.
func TestList_showsTheSameLeasesAtBothNodes(t *testing.T) {
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		var want []jobs.ID
		for _, s := range p.nodes() {
			s.enqueueChains(6, 1e9, jobs.AckDefault)
			for _, l := range s.mustLeaseChains("w"+s.cfg.Name, 4) {
				want = append(want, l.ID)
			}
		}
		slices.SortFunc(want, byID)
		list := func(s *virtualNode, state jobs.State, limit int) (got []jobs.ID, pages int) {
			t.Helper()
			q := jobs.ListQuery{State: state, Limit: limit}
			for {
				l, err := s.queue.Jobs(t.Context(), q)
				if err != nil || len(l.Jobs) > limit {
					t.Fatalf("a page of %d jobs, %v", len(l.Jobs), err)
				}
				for _, v := range l.Jobs {
					if state == "" && v.State() != jobs.StateLeased {
						continue
					}
					if v.State() != state && state != "" || v.Leased && v.Worker == "" {
						t.Errorf("node %s lists %s as %s of worker %q", s.cfg.Name, v.ID, v.State(), v.Worker)
					}
					got = append(got, v.ID)
				}
				if pages++; !l.More {
					return got, pages
				}
				q.After = l.Cursor
			}
		}
		for _, s := range p.nodes() {
			p.await("node "+s.cfg.Name+" has all rows", func() bool {
				got, _ := list(s, jobs.StateQueued, 100)
				return len(got) == 12-len(want)
			})
			for _, limit := range []int{1, 3, 5, 8, 100} {
				if got, pages := list(s, jobs.StateLeased, limit); !slices.Equal(got, want) || pages > (len(want)+limit-1)/limit+1 {
					t.Errorf("node %s, %d a page: %d pages with %v, want %v", s.cfg.Name, limit, pages, got, want)
				}
			}
			got, _ := list(s, "", 100)
			if slices.SortFunc(got, byID); !slices.Equal(got, want) {
				t.Errorf("node %s shows as leased among all: %v, want %v", s.cfg.Name, fmt.Sprint(got), want)
			}
		}
	})
}
