package pool

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// grantOf returns the grant for a claim, or nil if the claim would wait.
func grantOf(p *Pool, c Claim) *Grant {
	w := p.Request(c)
	select {
	case <-w.Ready:
		return w.Grant
	default:
		p.Cancel(w)
		return nil
	}
}

// fakeHost is a connected host. A zero deadline is never.
type fakeHost struct {
	Host
	deadline time.Time
}

func (fakeHost) IsClosed() bool           { return false }
func (fakeHost) IsSuspended() bool        { return false }
func (fakeHost) Extension() time.Duration { return 0 }

func (h fakeHost) TimeLeft() time.Duration {
	if h.deadline.IsZero() {
		return math.MaxInt64
	}
	return time.Until(h.deadline)
}

func addHost(p *Pool, name string, slots int, timeLeft time.Duration) {
	var host fakeHost
	if timeLeft > 0 {
		host.deadline = time.Now().Add(timeLeft)
	}
	p.Add(&Machine{Name: name, Host: host}, slots)
}

func TestPool_startsNoJobThatOutlastsItsAllocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		addHost(&p, "n1", 1, time.Hour)
		for i := range 3 {
			g := grantOf(&p, Claim{})
			if (g != nil) != (i < 2) {
				t.Fatalf("job %d of 25 minutes got %v", i+1, g)
			}
			if g != nil {
				time.Sleep(25 * time.Minute)
				p.Observe(g, 25*time.Minute, time.Millisecond, true)
				p.Release(g)
			}
		}
		addHost(&p, "n2", 1, time.Hour)
		if g := grantOf(&p, Claim{MinTime: 2 * time.Hour}); g == nil || g.Name != "n2" {
			t.Errorf("got %v, but a new allocation is the best chance of any job", g)
		}
	})
}

func TestPool_sendsJobsAheadOnlyWhileTheyAreShort(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	for duration, want := range map[time.Duration]int{time.Second: 2, 100 * time.Millisecond: 2, 10 * time.Millisecond: 10, time.Microsecond: 2 * maxPipelineDepth} {
		var p Pool
		addHost(&p, "h", 2, 0)
		g := grantOf(&p, Claim{})
		p.Observe(g, duration, roundTrip, true)
		p.Release(g)
		n := 0
		for grantOf(&p, Claim{}) != nil {
			n++
		}
		if n != want {
			t.Errorf("two slots took %d jobs of %s, want %d", n, duration, want)
		}
	}
}

func TestPool_onlySlotGetsNoJobsAhead(t *testing.T) {
	var p Pool
	addHost(&p, "h", 1, 0)
	g := grantOf(&p, Claim{})
	p.Observe(g, time.Microsecond, time.Second, true)
	if grantOf(&p, Claim{}) != nil {
		t.Error("the only slot took a second job, which may overtake the first")
	}
	addHost(&p, "other", 1, 0)
	if idle, ahead := grantOf(&p, Claim{}), grantOf(&p, Claim{}); idle == nil || ahead == nil {
		t.Error("with two slots, no job was sent ahead")
	}
}

func TestPool_prefersMachinesOnWhichAJobHasNotFailed(t *testing.T) {
	var p Pool
	addHost(&p, "h1", 2, 0)
	addHost(&p, "h2", 1, 0)
	failed := Claim{FailedOn: []string{"h1"}}
	if g := grantOf(&p, failed); g == nil || g.Name != "h2" || g.Number != 3 {
		t.Errorf("got %v, want slot 3 on h2", g)
	}
	if g := grantOf(&p, failed); g != nil {
		t.Errorf("got %s, want to wait for h2", g.Name)
	}
	if g := grantOf(&p, Claim{FailedOn: []string{"h1", "h2"}}); g == nil {
		t.Error("a job that has failed everywhere got no slot")
	}
}
