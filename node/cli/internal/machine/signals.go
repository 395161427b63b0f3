package machine

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// secondSignal returns a context that ends at the second stop signal, which would otherwise kill the process. A third
// one does. SIGINT and SIGTERM count, and each signal in others unless it is ignored. The caller calls stop.
func secondSignal(others ...os.Signal) (_ context.Context, stop func()) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	for _, s := range others {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}

	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		defer signal.Stop(signals)
		for range 2 {
			select {
			case <-signals:
			case <-ctx.Done():
			}
		}
	})

	return ctx, func() {
		cancel()
		watching.Wait()
	}
}

// interruptSignal replaces secondSignal for a worker of --fleet process: the context ends at SIGINT. SIGTERM may come
// twice without effect, from a service manager that signals all processes, and from the node. The caller calls stop.
func interruptSignal() (_ context.Context, stop func()) {
	repeats := make(chan os.Signal, 1)
	signal.Notify(repeats, syscall.SIGTERM)
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)

	return ctx, func() {
		cancel()
		signal.Stop(repeats)
	}
}
