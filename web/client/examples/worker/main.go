// Command worker is an example: "worker KIND PROGRAM [ARGUMENT...]" runs PROGRAM on the input of each job
// submitted under the name KIND. To run your own Go code instead, replace the function work.
package main

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"workmanager/web/client"
)

func work(ctx context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
	program := exec.CommandContext(ctx, os.Args[2], os.Args[3:]...)
	program.Stdin = input
	output, err := program.Output()
	return bytes.NewReader(output), err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node := &client.Client{URLs: []string{cmp.Or(os.Getenv("WORKMANAGER_NODE"), "http://127.0.0.1:5000")},
		Token: os.Getenv("WORKMANAGER_TOKEN"), CAFile: os.Getenv("WORKMANAGER_CA")}
	for ctx.Err() == nil {
		if _, err := node.Work(ctx, os.Args[1], client.WorkOptions{Wait: time.Minute, Lease: 10 * time.Second}, work); err != nil && ctx.Err() == nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
}
