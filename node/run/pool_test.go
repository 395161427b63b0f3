package run

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/node/run/hosts/link"
)

// grantOf returns the grant for a claim, or nil if the claim would wait.
func grantOf(p *pool, c claim) *grant {
	w := p.request(c)
	select {
	case <-w.ready:
		return w.grant
	default:
		p.cancel(w)
		return nil
	}
}

func addHost(p *pool, name string, slots int, timeLeft time.Duration) {
	host := &link.Host{Name: name}
	if timeLeft > 0 {
		host.Deadline = time.Now().Add(timeLeft)
	}
	p.add(&machine{name: name, host: host}, slots)
}

func TestPool_startsNoJobThatOutlastsItsAllocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p pool
		addHost(&p, "n1", 1, time.Hour)
		for i := range 3 {
			g := grantOf(&p, claim{})
			if (g != nil) != (i < 2) {
				t.Fatalf("job %d of 25 minutes got %v", i+1, g)
			}
			if g != nil {
				time.Sleep(25 * time.Minute)
				p.observe(g, 25*time.Minute, time.Millisecond, true)
				p.release(g)
			}
		}
		addHost(&p, "n2", 1, time.Hour)
		if g := grantOf(&p, claim{minTime: 2 * time.Hour}); g == nil || g.name != "n2" {
			t.Errorf("got %v, but a new allocation is the best chance of any job", g)
		}
	})
}

func TestPool_sendsJobsAheadOnlyWhileTheyAreShort(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	for duration, want := range map[time.Duration]int{time.Second: 2, 100 * time.Millisecond: 2, 10 * time.Millisecond: 10, time.Microsecond: 2 * maxDepth} {
		var p pool
		addHost(&p, "h", 2, 0)
		g := grantOf(&p, claim{})
		p.observe(g, duration, roundTrip, true)
		p.release(g)
		n := 0
		for grantOf(&p, claim{}) != nil {
			n++
		}
		if n != want {
			t.Errorf("two slots took %d jobs of %s, want %d", n, duration, want)
		}
	}
}

func TestPool_onlySlotGetsNoJobsAhead(t *testing.T) {
	var p pool
	addHost(&p, "h", 1, 0)
	g := grantOf(&p, claim{})
	p.observe(g, time.Microsecond, time.Second, true)
	if grantOf(&p, claim{}) != nil {
		t.Error("the only slot took a second job, which may overtake the first")
	}
	addHost(&p, "other", 1, 0)
	if idle, ahead := grantOf(&p, claim{}), grantOf(&p, claim{}); idle == nil || ahead == nil {
		t.Error("with two slots, no job was sent ahead")
	}
}

func TestPool_prefersMachinesOnWhichAJobHasNotFailed(t *testing.T) {
	var p pool
	addHost(&p, "h1", 2, 0)
	addHost(&p, "h2", 1, 0)
	failed := claim{failedOn: []string{"h1"}}
	if g := grantOf(&p, failed); g == nil || g.name != "h2" || g.number != 3 {
		t.Errorf("got %v, want slot 3 on h2", g)
	}
	if g := grantOf(&p, failed); g != nil {
		t.Errorf("got %s, want to wait for h2", g.name)
	}
	if g := grantOf(&p, claim{failedOn: []string{"h1", "h2"}}); g == nil {
		t.Error("a job that has failed everywhere got no slot")
	}
}

// Two long jobs share a host that one of them kills after a second.
func TestLosses_failOnlyTheJobThatKillsItsHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hostPool{policy: new(Policy), pool: new(pool)}
		addHost(h.pool, "h", 2, 0)
		bystander, killer := new(job), new(job)
		lose := func(j *job, x *execution) error {
			x.elapsed = time.Second
			defer h.pool.release(j.slot)
			return h.countLoss(j, x, &link.LostError{Reason: errors.New("closed")})
		}
		for range minLossLimit - 1 {
			bystander.slot, killer.slot = grantOf(h.pool, bystander.attempts.claim), grantOf(h.pool, killer.attempts.claim)
			if errs := []error{lose(bystander, new(execution)), lose(killer, new(execution))}; !slices.Equal(errs, []error{errMoved, errMoved}) {
				t.Fatalf("got %v", errs)
			}
		}
		x := new(execution)
		bystander.slot = grantOf(h.pool, bystander.attempts.claim)
		h.startProbation(bystander, x)
		if grantOf(h.pool, killer.attempts.claim) != nil {
			t.Fatal("both suspects started together")
		}
		time.Sleep(5 * time.Second)
		killer.slot = grantOf(h.pool, killer.attempts.claim)
		if spared, failed := lose(bystander, x), lose(killer, new(execution)); spared != errMoved || failed == errMoved {
			t.Errorf("the bystander got %v, and the killer %v", spared, failed)
		}
	})
}
