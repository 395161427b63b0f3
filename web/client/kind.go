package client

import "context"

// Kind is the name of a kind whose jobs take Args and return Result, both as JSON. Declare it once for submitters
// and workers, so that a wrong type does not compile:
//
//	const Greet client.Kind[GreetArgs, string] = "greet"
//
// For jobs without an output, declare Result as any and return nil. [JSONHandler] has the rules for decoding.
type Kind[Args, Result any] string

// Task returns a job of this kind, for [Client.Submit], [Client.Run] or [Client.Batch]. The caller may add options.
func (k Kind[Args, Result]) Task(args Args) Task {
	return Task{Kind: string(k), Input: JSON(args)}
}

// Serve calls f for each job of this kind, as [Client.Serve] does.
func (k Kind[Args, Result]) Serve(ctx context.Context, c *Client, o ServeOptions, f func(context.Context, Args, Leased) (Result, error)) error {
	return c.Serve(ctx, string(k), o, JSONHandler(f))
}

// Register makes f this kind's entry in handlers, for [Client.ServeKinds].
func (k Kind[Args, Result]) Register(handlers map[string]Handler, f func(context.Context, Args, Leased) (Result, error)) {
	handlers[string(k)] = JSONHandler(f)
}
