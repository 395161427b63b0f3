package agent

import (
	"context"
	"testing"
	"testing/synctest"

	"workmanager/web/client"
)

// Jobs wait for cores and memory, and no other job is requested meanwhile.
func TestCapacity_jobsWaitForResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newCapacity(client.Needs{Cores: 4, Memory: 100})
		job := func(n client.Needs) (free func()) {
			t.Helper()
			if !p.beginRequest(t.Context()) {
				t.Fatal("beginRequest() = false")
			}
			free, err := p.reserve(t.Context(), n)
			if err != nil {
				t.Fatal(err)
			}
			return free
		}
		one, two := job(client.Needs{Memory: 60}), job(client.Needs{Cores: 2})
		began := make(chan func(), 3)
		go func() { began <- job(client.Needs{Cores: 2}) }()
		synctest.Wait()
		asked := false
		go func() {
			if asked = p.beginRequest(t.Context()); asked {
				p.endRequest()
			}
		}()
		synctest.Wait()
		if len(began) != 0 || asked {
			t.Error("with one core left a job of two runs, or another is asked for")
		}
		one()
		synctest.Wait()
		if len(began) != 1 || asked {
			t.Errorf("with two cores left %d jobs of two run, and another is asked for: %v", len(began), asked)
		}
		two()
		synctest.Wait()
		if !asked {
			t.Error("with two cores left no job is asked for")
		}
		large := job(client.Needs{Memory: 60})
		go func() { began <- job(client.Needs{Memory: 60}) }()
		synctest.Wait()
		if len(began) != 1 {
			t.Error("two jobs have more memory than there is")
		}
		large()
		synctest.Wait()
		if len(began) != 2 {
			t.Error("a job does not get the memory of one that has ended")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if p.beginRequest(ctx) {
			t.Error("a worker that ends asks for a job")
		}
	})
}
