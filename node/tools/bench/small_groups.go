package bench

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"workmanager/web/client"
)

// This file holds the workloads of SmallParts that measure groups.

const (
	groupedJobs = 100_000 // number of jobs in the parts groups and ungrouped
	groupLength = 10      // jobs per group in the part groups
)

func (s *smallBench) measureUngrouped(ctx context.Context) error {
	return s.drain(ctx, s.scaled(groupedJobs), s.clientWorkers(smallWorkers, discardInput))
}

func (s *smallBench) measureGroups(ctx context.Context) error {
	s.numGroups = max(s.scaled(groupedJobs)/groupLength, 1)
	return s.measureUngrouped(ctx)
}

func (s *smallBench) measureOneGroup(ctx context.Context) error {
	s.numGroups = 1
	return s.drain(ctx, s.scaled(2000), s.clientWorkers(smallWorkers, discardInput))
}

func (s *smallBench) measureGroupedBacklog(ctx context.Context) error {
	s.numGroups = s.scaled(waitingJobs)
	return s.measureBacklog(ctx)
}

// measureNewGroupLatency measures how soon the job of a new group starts while older groups keep all slots busy.
func (s *smallBench) measureNewGroupLatency(ctx context.Context) error {
	const slots, probe = 8, "probe" // probe is the input of the jobs whose start is timed
	n := s.scaled(200)
	s.numGroups = 2 * slots
	backlog := 100 * (n + s.numGroups)
	if err := s.fill(ctx, backlog); err != nil {
		return err
	}

	started := make(chan time.Time, n)
	isWorking, setWorking := context.WithCancel(ctx) // isWorking is done once the first job has started
	defer setWorking()
	handle := func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
		text, err := io.ReadAll(input)
		if string(text) == probe {
			started <- time.Now()
		}
		setWorking()
		time.Sleep(time.Millisecond)
		return nil, err
	}

	ctx, stop := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	workers.Go(func() { s.clientWorkers(slots, handle)(ctx) })
	<-isWorking.Done()

	var took []time.Duration
	for i := range n {
		url := fmt.Sprintf("%s/v1/kinds/%s/jobs?group=new-%d", s.url, smallKind, i)
		d, err := timeToStart(ctx, started, func() error {
			_, err := s.request(ctx, http.MethodPost, url, "text/plain", probe)
			return err
		})
		if err != nil {
			return err
		}
		took = append(took, d)
	}

	if left := s.status(ctx, s.nodes[0]).AllKinds.Jobs.Queued; left < int64(s.numGroups) {
		return fmt.Errorf("the %d jobs of the long groups ended before the last new group started", backlog)
	}
	s.addLatency(took)
	return nil
}
