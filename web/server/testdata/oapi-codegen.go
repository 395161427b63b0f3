// This program uses a client that oapi-codegen generates from openapi.json. The argument is a node's URL.
package main

import (
	"bytes"
	"context"
	"crypto/sha512"
	"fmt"
	"log"
	"os"
)

func main() {
	const binary = "application/octet-stream"
	ctx := context.Background()
	c := must(NewClientWithResponses(os.Args[1]))
	data := make([]byte, 256)
	for i := range data {
		data[i] = byte(i)
	}
	sum := fmt.Sprintf("%x", sha512.Sum512(data))

	must(c.EnqueueWithBodyWithResponse(ctx, &EnqueueParams{Iterations: new(int64(1))}, binary, bytes.NewReader(data)))
	pulled := *must(c.PullCompletedWithResponse(ctx, &PullCompletedParams{Top: 1})).JSON200
	check("hash", pulled[0].Value, sum)

	json := []byte(`{"to":"zoë@example.com"}`)
	must(c.SubmitToKindWithBodyWithResponse(ctx, "mail", nil, binary, bytes.NewReader(data)))
	must(c.SubmitToKindWithBodyWithResponse(ctx, "mail", nil, "application/json", bytes.NewReader(json)))
	must(c.SubmitJobWithResponse(ctx, nil, SubmitJob{Kind: new("mail"), Data: &data}))

	for _, input := range [][]byte{data, json, data} {
		work := must(c.LeaseWorkWithResponse(ctx, "mail", &LeaseWorkParams{Wait: new("20s"), Lease: new("10m")}))
		check("input", string(work.Body), string(input))
		ticket := work.HTTPResponse.Header.Get("Workmanager-Lease")
		renewed := must(c.RenewWorkWithResponse(ctx, ticket, nil, RenewWorkJSONRequestBody{Done: new(float32(0.5))}))
		check("progress", *renewed.JSON200.Progress, 0.5)
		job := must(c.CompleteWorkWithBodyWithResponse(ctx, ticket, nil, binary, bytes.NewReader(data))).JSON200
		check("output", string(must(c.GetOutputWithResponse(ctx, job.Id, nil)).Body), string(data))
	}

	feed := must(c.FollowEndedWithResponse(ctx, &FollowEndedParams{Kind: new("mail"), Wait: new("20s")})).JSON200
	check("ended jobs", len(feed.Jobs), 3)
	for _, job := range feed.Jobs {
		check("value", *job.Value, sum)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return v
}

func check[T comparable](what string, got, want T) {
	if got != want {
		log.Fatalf("%s: got %#v, want %#v", what, got, want)
	}
}
