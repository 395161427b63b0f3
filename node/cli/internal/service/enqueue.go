package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

// uploadConcurrency is the number of concurrent uploads.
const uploadConcurrency = 4

func EnqueueCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name:      "enqueue",
		Aliases:   []string{"submit"},
		Usage:     "submit one job per file and print the IDs, or with --wait the results",
		ArgsUsage: "FILE...|-",
		Description: "With -n, each file becomes a hash job. The node hashes the data as it arrives and never\n" +
			"stores it. With --kind, each file is the input of a program job, which a worker of that\n" +
			"kind runs, and --wait prints the outputs in the order of the files.\n\n" +
			"  workmanager enqueue --kind mail --delay 10m message.json\n\n" +
			"With --group, the files are submitted in order, and none after one that is refused.\n\n" +
			"If a node is down or restarts, the request is retried, at the other node if two were\n" +
			"given. A retry never creates a second job, except with --unique, which uses no key.\n\n" +
			"Each invocation has an idempotency key, from which the key of each file is derived.\n" +
			"Repeating the command creates new jobs; with the same --key it creates only the missing\n" +
			"jobs. An interrupted command prints its key.",
		Flags: slices.Concat([]cli.Flag{
			iterationsFlag(),
			&cli.BoolFlag{Name: "wait", Usage: "wait for the jobs and print one value per line, or the outputs; exit 3 if a job fails", DisableDefaultText: true},
			&cli.BoolFlag{Name: "verify", Usage: "wait, then recompute every value locally; exit 8 on a mismatch", DisableDefaultText: true},
			timeoutFlag(),
			&cli.StringFlag{Name: "key", Usage: "idempotency `KEY`: the same key and file name give the same job; with one file it is sent unchanged as Idempotency-Key", DefaultText: "random"},
			&cli.IntFlag{Name: "priority", Usage: "priority `N` from 0 to 9; higher runs first"},
			&cli.IntFlag{Name: "checkpoints", Usage: "keep `N` checkpoints (0 to 1000) so that the value can be verified in parallel"},
			term.NodeFlag(),
			term.OutputFlag(term.FormatID, term.FormatTable, term.FormatJSON, term.FormatJSONL),
		}, programJobFlags(), term.ProgressFlags()),
		Action: clientAction(ui, private, enqueue),
	}
}

// enqueueOutput is the JSON output of enqueue for one job.
type enqueueOutput struct {
	File string `json:"file"`
	api.Job
}

func enqueue(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	isHash := !c.IsSet("kind")
	if !c.Args().Present() && !isHash {
		return term.Usagef("enqueue --kind needs a FILE as the job's input, or - for stdin")
	}
	if !c.Args().Present() {
		return term.Usagef("enqueue needs a FILE, or - for stdin, and --iterations N (or -n N)")
	}
	o := client.EnqueueOptions{Key: c.String("key"), Priority: c.Int("priority"), Keep: c.Int("checkpoints")}
	var submit submitFunc
	var err error
	if isHash {
		submit, err = hashSubmitter(c, o)
	} else {
		submit, err = programSubmitter(c)
	}
	switch {
	case err != nil:
		return err
	case len(o.Key) > jobs.MaxKeyBytes:
		return term.Usagef("--key must have at most %d bytes: %d given", jobs.MaxKeyBytes, len(o.Key))
	case o.Priority < 0 || o.Priority > jobs.MaxPriority:
		return term.Usagef("--priority must be from 0 to %d: %d given", jobs.MaxPriority, o.Priority)
	case o.Keep < 0 || o.Keep > jobs.MaxKeep:
		return term.Usagef("--checkpoints must be from 0 to %d: %d given", jobs.MaxKeep, o.Keep)
	}
	in, cleanup, err := openInputs(ui, c.Args().Slice())
	if err != nil {
		return err
	}
	defer cleanup()
	ctx, cancel := withTimeout(c.Context, c.Duration("timeout"), "the submitted jobs keep running; wait for them with 'workmanager job wait ID'")
	defer cancel()
	cl := term.SelectedClient(c, private)
	defer cl.Close()

	if o.Key == "" {
		id, err := jobs.NewID(time.Now(), rand.Reader)
		if err != nil {
			return err
		}
		o.Key = id.String()
	}
	verify := isHash && c.Bool("verify")
	wait := c.Bool("wait") || verify
	if isHash && wait {
		defer startPrivateWorker(c, ui, private)()
	} else if isHash && term.IsPrivateNodeSelected(c) && term.Format(c) != term.FormatJSON && term.Format(c) != term.FormatJSONL {
		ui.Say("the private node has no worker; run 'workmanager worker --node %s' to compute the jobs", term.PrivateAddress)
	}
	f := term.Format(c)
	var views []jobs.View
	restoreSIGPIPE := term.CatchSIGPIPE()
	submitted, err := submitAll(ctx, ui, c, cl, in, o.Key, submit, func(i int, v jobs.View) error {
		views = append(views, v)
		switch {
		case wait && (f == term.FormatID || f == term.FormatTable):
			ui.Say("job %s  %s", v.ID, in[i].name)
		case wait:
		case f == term.FormatID:
			_, err := fmt.Fprintln(ui.Stdout, v.ID)
			return err
		case f == term.FormatJSONL:
			return term.PrintJSON(ui.Stdout, f, enqueueOutput{in[i].name, wire.JobOf(v)})
		}
		return nil
	})
	restoreSIGPIPE()
	if err != nil && submitted > 0 { // with no job submitted, there is nothing to resume
		failure := term.Classify(c.Context, err)
		failure.Hint = fmt.Sprintf("%d of %s submitted. Repeat the command with --key %s to submit the rest without duplicates", submitted, jobs.Plural(len(in), "file"), o.Key)
		if c.Bool("unique") {
			failure.Hint = fmt.Sprintf("%d of %s submitted. Repeat the command to submit the rest", submitted, jobs.Plural(len(in), "file"))
		}
		err = failure
	}
	if err == nil && wait {
		views, err = awaitEnqueued(ctx, ui, c, cl, in, views)
	}
	if err == nil && verify {
		err = verifyEnqueued(ctx, ui, c, in, views)
	}
	// Jobs that were accepted are printed even if a later step failed.
	if f == term.FormatJSON || f == term.FormatTable {
		err = cmp.Or(err, printEnqueued(ui.Stdout, f, in, views))
	}
	if err == nil { // checked even without --wait: an idempotency key may match a job that has already finished
		err = jobFailure(views)
	}
	return err
}

// fileKeys returns the idempotency key of each file. A single file uses the invocation's key. Otherwise each key is
// derived from that key, the file name, and how often the name has occurred earlier in the list.
func fileKeys(invocationKey string, in []jobInput) []string {
	if len(in) == 1 {
		return []string{invocationKey}
	}
	keys, seen := make([]string, len(in)), map[string]int{}
	for i, f := range in {
		keys[i] = fileKey(invocationKey, f.name, seen[f.name])
		seen[f.name]++
	}
	return keys
}

// fileKey derives one file's key. If the invocation's key is a UUIDv7, as generated keys are, its
// timestamp is kept so that the jobs are adjacent in the node's database.
func fileKey(invocationKey, name string, nth int) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %q %q", nth, name, invocationKey))
	id := jobs.ID(sum[:16])
	id[6] = id[6]&0x0F | 0x80
	if parsed, err := jobs.ParseID(invocationKey); err == nil && parsed[6]>>4 == 7 {
		copy(id[:6], parsed[:6])
		id[6] = id[6]&0x0F | 0x70
	}
	id[8] = id[8]&0x3F | 0x80
	return id.String()
}

// submitAll submits the inputs concurrently, unless their order matters, and passes each job to done in input
// order. It waits for restarting nodes, stops at any other error, and returns the number of accepted jobs.
func submitAll(ctx context.Context, ui *term.Terminal, c *cli.Context, cl *client.Client, in []jobInput, key string, submit submitFunc, done func(i int, v jobs.View) error) (int64, error) {
	m, stopMeter := ui.StartMeter(c, "files", len(in))
	defer stopMeter()

	keys, retry := fileKeys(key, in), &reconnector{ui: ui}
	var accepted atomic.Int64
	limit := uploadConcurrency
	if c.IsSet("group") && !c.Bool("parallel") {
		limit = 1
	}

	err := forEachOrdered(ctx, len(in), limit, func(ctx context.Context, i int) (jobs.View, error) {
		t := m.Add(in[i].name, 0)
		input := jobInput{in[i].name, withUploadProgress(in[i].data, t)}
		v, err := submit(ctx, cl, input, keys[i])
		for retry.shouldRetry(ctx, err) {
			v, err = submit(ctx, cl, input, keys[i])
		}
		t.Finish()
		if err == nil {
			accepted.Add(1)
		} else if !errors.Is(err, client.ErrUnreachable) && ctx.Err() == nil {
			err = fmt.Errorf("%s: %w", in[i].name, err)
		}

		id, d := v.ID, v.Durability
		needsDetails := term.Format(c) != term.FormatID || c.IsSet("key")
		if err == nil && v.Task == nil && needsDetails {
			v, err = cl.Job(ctx, id, 0)
			for retry.shouldRetry(ctx, err) {
				v, err = cl.Job(ctx, id, 0)
			}
		}
		v.Durability = d
		return v, err
	}, done)

	return accepted.Load(), err
}

func awaitEnqueued(ctx context.Context, ui *term.Terminal, c *cli.Context, cl *client.Client, in []jobInput, views []jobs.View) ([]jobs.View, error) {
	m, stopMeter := ui.StartMeter(c, "jobs", len(in))
	defer stopMeter()

	f := term.Format(c)
	ids := make([]jobs.ID, len(views))
	for i, v := range views {
		ids[i] = v.ID
	}

	return views, awaitAll(ctx, ui, cl, ids, m, func(i int, v jobs.View) error {
		v.Durability = views[i].Durability // keep the durability of the acknowledgement
		views[i] = v
		switch {
		case f == term.FormatJSONL:
			return term.PrintJSON(ui.Stdout, f, enqueueOutput{in[i].name, wire.JobOf(v)})
		case f == term.FormatID && v.Rank == jobs.Completed && !v.Purged:
			if v.Task != nil {
				return printBytes(ui.Stdout, func(w io.Writer) error { return cl.Output(ctx, v.ID, w) })
			}
			_, err := fmt.Fprintln(ui.Stdout, v.Result)
			return err
		}
		return nil
	})
}

// verifyEnqueued recomputes every completed job.
func verifyEnqueued(ctx context.Context, ui *term.Terminal, c *cli.Context, in []jobInput, views []jobs.View) error {
	m, stopMeter := ui.StartMeter(c, "values", len(in))
	defer stopMeter()

	var chains []hashchain.Chain[int]
	var inputIndex []int // the input of each chain
	var meterItems []*screen.Item
	for i, v := range views {
		if v.Rank != jobs.Completed || v.Purged {
			continue
		}
		chain, err := chainOf(in[i].data, v.Iterations)
		if err != nil {
			return err
		}
		chains, inputIndex, meterItems = append(chains, chain), append(inputIndex, i), append(meterItems, m.Add("verify "+in[i].name, v.Iterations))
	}

	values, err := hashchain.ComputeAll(ctx, chains, func(i int, done uint64) { meterItems[i].SetIterations(done) })
	if err != nil {
		return err
	}

	for i, v := range values {
		if got := views[inputIndex[i]]; got.Result != v {
			return mismatchError(fmt.Sprintf("job %s of %s", got.ID, in[inputIndex[i]].name), v, got.Result)
		}
	}
	return nil
}

func printEnqueued(stdout io.Writer, f string, in []jobInput, views []jobs.View) error {
	if f == term.FormatJSON {
		list := make([]enqueueOutput, len(views))
		for i, v := range views {
			list[i] = enqueueOutput{in[i].name, wire.JobOf(v)}
		}
		return term.PrintJSON(stdout, f, map[string]any{"jobs": list})
	}

	if len(views) > 0 && views[0].Task != nil {
		return printProgramJobs(stdout, views)
	}

	rows := make([][]any, len(views))
	for i, v := range views {
		value := ""
		if v.Rank == jobs.Completed && !v.Purged {
			value = v.Result.String()
		}
		rows[i] = []any{v.ID, in[i].name, v.State(), value}
	}
	return term.PrintTable(stdout, []string{"ID", "FILE", "STATE", "VALUE"}, rows)
}

// withUploadProgress wraps data to report the upload's progress to t.
func withUploadProgress(data client.Data, t *screen.Item) client.Data {
	return func() (io.ReadCloser, int64, error) {
		body, size, err := data()
		if err != nil {
			return nil, 0, err
		}
		t.SetTotal(uint64(max(0, size)))
		return &countedBody{ReadCloser: body, t: t}, size, nil
	}
}

// countedBody reports the number of bytes read so far, n, to the progress item t.
type countedBody struct {
	io.ReadCloser
	t *screen.Item
	n uint64
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n += uint64(n)
	b.t.Set(b.n, "sending")
	return n, err
}
