//go:build linux

package stops

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// TestMain is also the Go worker, with the arguments "serve GRACE".
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "serve" {
		if err := serve(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Exit(harness.Main(m))
}

func serve(grace string) error {
	timeout, err := time.ParseDuration(grace)
	if err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, func() { log.Print("stopping") })

	nodes := client.FromEnv()
	defer nodes.Close()
	return nodes.Serve(ctx, "job", client.ServeOptions{Concurrency: slots, ShutdownTimeout: timeout}, handle)
}

func handle(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
	text, err := io.ReadAll(input)
	if err != nil {
		return nil, err
	}
	name, path, _ := strings.Cut(string(text), " ")

	var output string
	if name == inStep {
		output, err = job.Step(ctx, "obey", func(ctx context.Context) (string, error) { return obey(ctx, name, path) })
	} else {
		output, err = obey(ctx, name, path)
	}
	return strings.NewReader(output), err
}

// obey is testdata/remote.py in Go.
func obey(ctx context.Context, name, path string) (string, error) {
	conn, err := net.Dial("unix", path)
	if err != nil {
		return "", err
	}
	defer conn.Close()

	fmt.Fprintln(conn, name)
	defer context.AfterFunc(ctx, func() { fmt.Fprintln(conn, "told") })()

	for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != fail; {
		if order := lines.Text(); order != "" {
			return order, nil
		}
	}
	return "", exec.Command("sh", "-c", "kill $$").Run()
}
