package service

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/lib/textfile"
	"workmanager/jobs/receipt"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

func VerifyCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "recompute a value or check a receipt; exit 8 on a mismatch",
		ArgsUsage: "FILE|- -n N --value HEX, or ID FILE|-, or --receipt FILE [[ID] FILE|-]",
		Description: "With a job ID, the iterations, value and checkpoints are read from the node. The segments\n" +
			"between checkpoints are recomputed in parallel on all cores; a chain without checkpoints\n" +
			"can use only one core. --sample K recomputes only K segments. That detects a faulty\n" +
			"machine, and one forged segment among m with probability K/m.\n\n" +
			"A receipt is checked offline. The signature proves which key signed it; if the data is\n" +
			"given, the value is recomputed too. Without --key, the key embedded in the receipt is\n" +
			"trusted: compare it with the node's key in 'workmanager status -o json'.",
		Flags: append([]cli.Flag{
			iterationsFlag(),
			&cli.StringFlag{Name: "value", Usage: "the expected value, as 128 `HEX` digits"},
			&cli.StringFlag{Name: "job", Usage: "the job `ID`, instead of the first argument"},
			&cli.IntFlag{Name: "sample", Usage: "recompute only `K` random segments", DefaultText: "all"},
			&cli.StringFlag{Name: "receipt", Usage: "check the receipt in `FILE`, - for stdin"},
			&cli.StringFlag{Name: "key", Usage: "the public `KEY` that must have signed the receipt: 64 hexadecimal digits, or a file such as receipt.pub"},
			term.NodeFlag(),
			term.ReportFlag(),
		}, term.ProgressFlags()...),
		Action: clientAction(ui, private, verify),
	}
}

// verifyOutput is the JSON output of verify.
type verifyOutput struct {
	OK         bool    `json:"ok"`
	ID         string  `json:"id,omitempty"`
	File       string  `json:"file,omitempty"`
	Iterations uint64  `json:"iterations"`
	Value      string  `json:"value"`              // the claimed value
	Computed   string  `json:"computed,omitempty"` // the recomputed value of the chain, or of the wrong segment
	Seconds    float64 `json:"seconds,omitempty"`
	Rate       float64 `json:"rate,omitempty"` // iterations per second

	Segments int     `json:"segments,omitempty"` // number of segments in the chain
	Checked  int     `json:"checked,omitempty"`  // segments recomputed
	Speedup  float64 `json:"speedup,omitempty"`  // relative to one chain on one core

	Receipt *checkedReceipt `json:"receipt,omitempty"`

	work uint64 // iterations recomputed; for a whole chain, this includes the first, which hashes the data
}

// checkedReceipt is the result of checking a receipt's signature.
type checkedReceipt struct {
	Node      string `json:"node"`
	PublicKey string `json:"public_key"`
	Trusted   string `json:"trusted"` // source of the public key: "given" (by --key) or "embedded" (in the receipt)
}

// claim is what verify checks: the value that the data is said to hash to, and any checkpoints on the way.
// A segment is the part of the chain between two consecutive checkpoints.
type claim struct {
	id          string // job ID, or ""
	file        string // name of the data file; "" to check only a receipt
	receipt     *receipt.Signed
	checkpoints []jobs.Progress // checkpoints from iteration 1 to the final value
	v1Known     bool            // checkpoints[0].Value, the SHA-512 of the data, is known from the node or the receipt
	segments    []int           // the segments to recompute; segment i ends at checkpoints[i+1]
}

func (c *claim) end() jobs.Progress { return c.checkpoints[len(c.checkpoints)-1] }

func verify(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl, err := buildClaim(c, ui, private)
	if err != nil {
		return err
	}

	out := verifyOutput{ID: cl.id, File: cl.file, Iterations: cl.end().Done, Value: cl.end().Value.String()}
	if cl.receipt != nil {
		if out.Receipt, err = checkReceipt(c.String("key"), cl.receipt); err != nil {
			return err
		}
	}
	if cl.file == "" {
		out.OK = true
		return printVerified(c, ui.Stdout, out, 0)
	}

	in, cleanup, err := openInputs(ui, []string{cl.file})
	if err != nil {
		return err
	}
	defer cleanup()

	first, err := chainOf(in[0].data, 1)
	if err != nil {
		return err
	}
	v1 := jobs.Value(first.Value)
	if cl.v1Known && v1 != cl.checkpoints[0].Value {
		return &term.Failure{Exit: term.ExitMismatch, Code: "mismatch",
			Err:  fmt.Errorf("%s is not the job's data: its SHA-512 is %s, want %s", cl.file, v1, cl.checkpoints[0].Value),
			Hint: "check that this is the submitted file"}
	}

	cl.checkpoints[0].Value = v1
	return recompute(c, ui, cl, out)
}

// buildClaim builds the claim from the arguments, a receipt and a node.
func buildClaim(c *cli.Context, ui *term.Terminal, private PrivateNode) (*claim, error) {
	cl := &claim{id: c.String("job")}
	args := c.Args().Slice()
	if i := slices.Index(args, ""); i >= 0 {
		return nil, term.Usagef("argument %d is empty, so its check would be skipped; give a job ID or a file", i+1)
	}

	iterations, value, sample := c.Generic("iterations").(*term.IterationsValue).N, c.String("value"), c.Int("sample")
	hasReceipt := c.String("receipt") != ""
	if cl.id == "" && (len(args) == 2 || len(args) == 1 && !hasReceipt && isID(args[0])) {
		cl.id, args = args[0], args[1:]
	}
	switch {
	case len(args) == 0 && cl.id != "":
		return nil, term.Usagef("verify ID also needs the FILE, because nodes do not store the data")
	case len(args) > 1 || len(args) == 0 && !hasReceipt:
		return nil, term.Usagef("verify needs FILE -n N --value HEX, or ID FILE; got %d arguments", c.NArg())
	case (cl.id != "" || hasReceipt) && (iterations != 0 || value != ""):
		return nil, term.Usagef("--iterations and --value cannot be used with a job ID or a receipt")
	case c.String("key") != "" && !hasReceipt:
		return nil, term.Usagef("--key needs --receipt")
	case c.IsSet("sample") && (sample < 1 || cl.id == ""):
		return nil, term.Usagef("--sample K needs a job ID, and K must be at least 1")
	}

	if len(args) == 1 {
		cl.file = args[0]
	}
	if hasReceipt {
		if c.String("receipt") == "-" && cl.file == "-" {
			return nil, term.Usagef("stdin cannot be both the receipt and the data")
		}
		r, err := readReceipt(ui, c.String("receipt"))
		if err != nil {
			return nil, err
		}
		cl.receipt, cl.v1Known = r, true
		cl.checkpoints = []jobs.Progress{{Done: 1, Value: r.V1}, {Done: r.Iterations, Value: r.Value}}
	}

	switch {
	case cl.id != "":
		if err := fetchClaim(c, ui, private, cl); err != nil {
			return nil, err
		}
	case !hasReceipt:
		n, err := iterationsOf(c)
		if err != nil {
			return nil, err
		}
		if value == "" {
			return nil, term.Usagef("--value HEX is required: the expected value")
		}
		v, err := jobs.ParseValue(value)
		if err != nil {
			return nil, term.Usagef("--%w", err)
		}
		cl.checkpoints = []jobs.Progress{{Done: 1}, {Done: n, Value: v}}
	}

	for i := range len(cl.checkpoints) - 1 {
		cl.segments = append(cl.segments, i)
	}
	if c.IsSet("sample") && sample < len(cl.segments) {
		rand.Shuffle(len(cl.segments), func(i, j int) { cl.segments[i], cl.segments[j] = cl.segments[j], cl.segments[i] })
		cl.segments = cl.segments[:sample]
		slices.Sort(cl.segments)
	}
	return cl, nil
}

func isID(s string) bool {
	_, err := jobs.ParseID(s)
	return err == nil
}

// fetchClaim fetches the job and its checkpoints from the node, and compares them with any receipt.
func fetchClaim(c *cli.Context, ui *term.Terminal, private PrivateNode, cl *claim) error {
	node := term.SelectedClient(c, private)
	defer node.Close()

	id, err := resolveJob(c, ui, node, cl.id, readByID)
	if err != nil {
		return err
	}
	cl.id = id.String()

	v, err := node.Job(c.Context, id, 0)
	if err != nil {
		return err
	}
	if v.Rank != jobs.Completed || v.Purged {
		return noValueError(v)
	}

	checkpoints, err := node.Checkpoints(c.Context, id)
	if err != nil {
		return err
	}
	if v.Iterations == 1 {
		checkpoints = append(checkpoints, checkpoints...) // the first checkpoint is also the final value
	}

	jobMismatch := func(format string, args ...any) error {
		return &term.Failure{Exit: term.ExitMismatch, Code: "mismatch", Err: fmt.Errorf("job %s: "+format, append([]any{id}, args...)...)}
	}
	if n := len(checkpoints); n < 2 || checkpoints[0].Done != 1 || checkpoints[n-1] != (jobs.Progress{Done: v.Iterations, Value: v.Result}) {
		return jobMismatch("the node's checkpoints do not lead from its data to its value")
	}

	if r := cl.receipt; r != nil {
		switch kept := checkpoints[1 : len(checkpoints)-1]; {
		case r.Job != id:
			return jobMismatch("the receipt is for job %s", r.Job)
		case r.V1 != checkpoints[0].Value || r.Iterations != v.Iterations || r.Value != v.Result:
			return jobMismatch("the receipt and the node differ in data, iterations or value")
		case r.Checkpoints != len(kept) || r.Digest != receipt.Digest(kept):
			return jobMismatch("the node's checkpoints do not match the receipt")
		}
	}

	cl.checkpoints, cl.v1Known = checkpoints, true
	return nil
}

func readReceipt(ui *term.Terminal, name string) (*receipt.Signed, error) {
	var text []byte
	var err error
	if name == "-" {
		text, err = io.ReadAll(io.LimitReader(ui.Stdin, receipt.MaxBytes+1))
	} else {
		text, err = os.ReadFile(name)
	}
	var r receipt.Signed
	if err == nil {
		err = json.Unmarshal(textfile.Decode(text), &r)
	}
	if err != nil {
		return nil, &term.Failure{Exit: term.ExitFailed, Code: "receipt", Err: fmt.Errorf("read the receipt in %s: %w", name, err)}
	}
	return &r, nil
}

// checkReceipt verifies the signature and reports which key was trusted.
func checkReceipt(given string, r *receipt.Signed) (*checkedReceipt, error) {
	found := &checkedReceipt{Node: r.Node, PublicKey: hex.EncodeToString(r.PublicKey[:]), Trusted: "embedded"}
	if given != "" {
		key, err := parsePublicKey(given)
		if err != nil {
			return nil, err
		}
		if found.Trusted = "given"; key != r.PublicKey {
			return nil, &term.Failure{Exit: term.ExitMismatch, Code: "key", Err: fmt.Errorf("the receipt is signed with the key %s, not with %x", found.PublicKey, key)}
		}
	}
	if err := r.Check(); err != nil {
		return nil, &term.Failure{Exit: term.ExitMismatch, Code: "signature", Err: fmt.Errorf("the receipt of job %s: %w", r.Job, err), Hint: "the receipt may have been modified"}
	}
	return found, nil
}

// recompute recomputes the segments in parallel and compares each result with the next checkpoint.
func recompute(c *cli.Context, ui *term.Terminal, cl *claim, out verifyOutput) error {
	chains := make([]hashchain.Chain[int], len(cl.segments))
	total := uint64(0)
	for k, i := range cl.segments {
		from, to := cl.checkpoints[i], cl.checkpoints[i+1]
		chains[k] = hashchain.Chain[int]{Done: from.Done, Iterations: to.Done, Value: from.Value}
		total += to.Done - from.Done
	}

	parts := len(cl.checkpoints) - 1
	serial := 0.0
	if len(chains) > 1 {
		serial = hashchain.SerialRate(c.Context)
	}

	m, stopMeter := ui.StartMeter(c, "values", 1)
	t := m.Add("verify "+cl.file, total)

	var mu sync.Mutex // guards done and sum
	done, sum := make([]uint64, len(chains)), uint64(0)
	began := time.Now()
	values, err := hashchain.ComputeAll(c.Context, chains, func(k int, at uint64) {
		mu.Lock()
		defer mu.Unlock()
		at -= cl.checkpoints[cl.segments[k]].Done
		sum += at - done[k]
		done[k] = at
		t.SetIterations(sum)
	})
	stopMeter()
	if err != nil {
		return err
	}

	took := time.Since(began)
	out.OK, out.Seconds = true, took.Seconds()
	out.Rate = float64(total) / max(out.Seconds, 1e-9)
	if out.work = total; len(chains) == parts {
		out.work = out.Iterations
	}
	if parts > 1 {
		out.Segments, out.Checked = parts, len(chains)
	}
	if serial > 0 {
		out.Speedup = out.Rate / max(serial, hashchain.SerialRate(c.Context))
	}

	for k, i := range cl.segments {
		to := cl.checkpoints[i+1]
		if values[k] == to.Value {
			continue
		}

		out.OK, out.Computed = false, jobs.Value(values[k]).String()
		if err := printVerified(c, ui.Stdout, out, took); err != nil {
			return err
		}
		what := cl.file
		if parts > 1 {
			what = fmt.Sprintf("%s: segment %d of %d, iterations %d to %d", cl.file, i+1, parts, cl.checkpoints[i].Done, to.Done)
		}
		return mismatchError(what, values[k], to.Value)
	}

	if len(chains) == parts {
		out.Computed = out.Value
	}
	return printVerified(c, ui.Stdout, out, took)
}

func printVerified(c *cli.Context, stdout io.Writer, out verifyOutput, took time.Duration) error {
	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(stdout, f, out)
	}
	if !out.OK {
		return nil // the caller returns a mismatch error
	}

	if r := out.Receipt; r != nil {
		trusted := "the key given with --key"
		if r.Trusted == "embedded" {
			trusted = "the key embedded in the receipt; check that it is the node's key"
		}
		if _, err := fmt.Fprintf(stdout, "ok: signed by node %s with %s, %s\n", r.Node, r.PublicKey, trusted); err != nil {
			return err
		}
	}

	if out.File == "" {
		_, err := fmt.Fprintf(stdout, "not recomputed: pass the data FILE to verify the %s iterations too\n", jobs.Commas(int64(out.Iterations)))
		return err
	}

	what, how := "the value is correct", ""
	if out.Checked < out.Segments {
		what = fmt.Sprintf("%d of %d segments are correct; the others were not checked", out.Checked, out.Segments)
	} else if out.Segments > 1 {
		how = fmt.Sprintf(" in %d segments", out.Segments)
	}
	speed := ""
	if out.Speedup > 0 {
		speed = fmt.Sprintf(", %.1f times the serial rate", out.Speedup)
	}

	_, err := fmt.Fprintf(stdout, "ok: %s (%s iterations%s in %s, %s it/s%s)\n", what, jobs.Commas(int64(out.work)), how, display.Duration(took), display.Number(out.Rate), speed)
	return err
}

func mismatchError(what string, computed, claimed jobs.Value) error {
	return &term.Failure{Exit: term.ExitMismatch, Code: "mismatch",
		Err:  fmt.Errorf("%s: the value is wrong: computed %s, claimed %s", what, computed, claimed),
		Hint: "check that the file and the number of iterations are the same"}
}

// noValueError is the error for a job that has no value, or none yet.
func noValueError(v jobs.View) error {
	if v.Ended() && !v.Purged {
		return jobFailure([]jobs.View{v})
	}
	if v.Purged {
		return &term.Failure{Exit: term.ExitFailed, Code: "purged", Err: fmt.Errorf("job %s was purged: its value is erased", v.ID)}
	}
	return &term.Failure{Exit: term.ExitFailed, Code: "not_completed", Err: fmt.Errorf("job %s is %s and has no value yet", v.ID, v.State()),
		Hint: "workmanager job wait " + v.ID.String()}
}

// chainOf reads data and returns the chain to compute for it.
func chainOf(data client.Data, iterations uint64) (hashchain.Chain[int], error) {
	body, _, err := data()
	if err != nil {
		return hashchain.Chain[int]{}, err
	}
	defer body.Close()
	v1, _, err := hashchain.First(body)
	if err != nil {
		return hashchain.Chain[int]{}, fmt.Errorf("read the data: %w", err)
	}
	return hashchain.Chain[int]{Done: 1, Iterations: iterations, Value: v1}, nil
}

// parsePublicKey parses the key that verifies a node's signed receipts for results: hex digits, or the
// name of a hex or PEM file such as the receipt.pub written by 'workmanager init'.
func parsePublicKey(given string) (key [ed25519.PublicKeySize]byte, err error) {
	text := term.Unquote(given)
	if !isHex(text) {
		b, err := os.ReadFile(strings.TrimPrefix(text, "@"))
		if err != nil {
			return key, term.Usagef("--key: want %d hexadecimal digits or a public key file: %w", 2*len(key), err)
		}
		text = strings.TrimSpace(string(textfile.Decode(b)))
	}

	if block, _ := pem.Decode([]byte(text)); block != nil {
		k, err := x509.ParsePKIXPublicKey(block.Bytes)
		if public, ok := k.(ed25519.PublicKey); ok {
			return [ed25519.PublicKeySize]byte(public), nil
		}
		return key, term.Usagef("--key: %s contains a %s, not an Ed25519 public key: %v", given, block.Type, err)
	}

	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(key) {
		return key, term.Usagef("--key: want %d hexadecimal digits", 2*len(key))
	}
	return [ed25519.PublicKeySize]byte(b), nil
}

func isHex(s string) bool {
	_, err := hex.DecodeString(s)
	return err == nil
}
