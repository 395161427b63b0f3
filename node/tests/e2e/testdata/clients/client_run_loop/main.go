// Client_run_loop is a worker whose jobs of the kind loop run as many children as their input says, one after another.
package main

import (
	"context"
	"fmt"
	"log"

	"workmanager/web/client"
)

func loop(ctx context.Context, turns int, job client.Leased) (last int, _ error) {
	for i := range turns {
		outputs, err := job.Run[int](ctx, fmt.Sprint("turn ", i), "tool", []int{i}, client.ChildOptions{})
		if err != nil {
			return 0, err
		}
		last = outputs[0]
	}
	return last, nil
}

func tool(_ context.Context, i int, _ client.Leased) (int, error) { return i, nil }

func main() {
	handlers := map[string]client.Handler{"loop": client.JSONHandler(loop), "tool": client.JSONHandler(tool)}
	log.Fatal(client.FromEnv().ServeKinds(context.Background(), handlers, client.ServeOptions{}))
}
