package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/hashchain"
	"workmanager/jobs/worker"
	"workmanager/node"
	"workmanager/node/agent"
	"workmanager/web/client"
)

// A client is a source of leases: a worker elsewhere computes as one in a node does.
var _ worker.Source = (*client.Client)(nil)

const (
	// workerHeartbeat is how often a worker elsewhere renews its leases, which
	// last for 7 s from then.
	workerHeartbeat = 2 * time.Second
	// talkThreads is how many threads may talk beside those that compute.
	talkThreads = 2
	maxCores    = 4096
	// spotMargin is how long before a Spot termination the running programs are released.
	spotMargin = 20 * time.Second
)

func (p *program) workerCommand() *cli.Command {
	return &cli.Command{
		Name:  "worker",
		Usage: "run a worker that leases jobs from a node or a pair",
		Description: "Give one node of a pair or both; the worker discovers the peer. On SIGTERM, Ctrl-C or a\n" +
			"closed terminal, the worker releases its jobs with their progress within 2 s. A second\n" +
			"signal exits immediately. Up to 16384 unreported values are buffered in memory; beyond\n" +
			"that the worker stops leasing jobs.\n\n" +
			"By default the worker computes hash jobs. With --programs it runs the jobs of 'workmanager\n" +
			"run' instead, and with --kind only the named kinds. With --registered it runs hash jobs\n" +
			"and the programs registered with 'workmanager program add'.\n\n" +
			"  workmanager worker --programs --node https://10.0.0.1:5000 --ca ca.crt --token @FILE\n" +
			"  workmanager worker --kind mp3='ffmpeg -i - -f mp3 -'",
		Flags: []cli.Flag{
			nodeFlag(),
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the worker; it need not be unique", DefaultText: "the hostname"},
			&cli.BoolFlag{Name: "ec2", Usage: "run as a fleet instance, named by its instance ID and authenticated by its AWS identity", DisableDefaultText: true},
			kindFlag(),
			&cli.BoolFlag{Name: "programs", Usage: "run your own program jobs, whatever their kind, with uploaded or locally installed programs; the node must require tokens", DisableDefaultText: true},
			&cli.BoolFlag{Name: "registered", Usage: "also run registered programs for all clients, each in a sandbox; needs a worker token; implied by --ec2", DisableDefaultText: true},
			&cli.IntFlag{Name: "cores", Usage: "compute on `N` cores", DefaultText: "one per CPU"},
			&cli.IntFlag{Name: "lanes", Usage: "compute `N` chains at once on each core", DefaultText: "chosen by the hash kernel"},
			&cli.DurationFlag{Name: "idle-timeout", Usage: "exit after `DURATION` without a job; 0 disables the timeout", DefaultText: "none"},
			&cli.DurationFlag{Name: "cutoff-timeout", Usage: "exit after `DURATION` in which no node responds (exit code 5) or all reject the worker (4); 0 disables the timeout", Value: 10 * time.Minute},
			&cli.BoolFlag{Name: "spot-notice", Usage: "release jobs before AWS reclaims this Spot instance; enabled by default on EC2", DisableDefaultText: true},
			logFormatFlag(),
			logLevelFlag(),
			reportFlag(),
		},
		Action: withoutArgs(p.worker),
	}
}

func (p *program) worker(c *cli.Context) error {
	cfg, err := workerConfig(c)
	if err != nil {
		return err
	}
	log, _ := p.logger(c)
	cfg.Log = log
	kinds, err := workerKinds(c)
	if err != nil {
		return err
	}
	cl := p.client(c)
	if len(kinds) == 0 { // program workers authenticate as clients
		cl.Worker = cfg.Name
	}
	defer cl.Close()
	if c.Bool("ec2") {
		if err := onInstance(c, log, &cfg, cl); err != nil {
			return err
		}
	}
	if err := cl.Check(); err != nil {
		return err
	}
	programs := c.Bool("registered") || c.Bool("ec2")
	if programs && cl.Token == "" && cl.Instance == nil {
		return usagef("--registered needs a worker token (--token) and nodes with --keys; otherwise any caller could run code on this machine")
	}
	if cfg.Cores == 0 {
		cfg.Cores = worker.CPUs()
	}
	// A thread that computes holds its place for a chunk: others have their own.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + talkThreads)
	log.Info("worker started", "worker", cfg.Name, "instance", cfg.Instance, "cores", cfg.Cores, "nodes", strings.Join(cl.URLs, " "))
	if f := format(c); f != formatTable {
		if err := p.printJSON(f, workerStarted{cfg.Name, cfg.Instance, cfg.Cores, cl.URLs, cfg.Version, os.Getpid()}); err != nil {
			return err
		}
	}
	ctx, end := context.WithCancelCause(c.Context)
	running, handBack := context.WithCancel(c.Context) // programs keep running after a Spot notice, until spotMargin
	var watching sync.WaitGroup
	defer watching.Wait()
	defer handBack()
	defer end(nil)
	if asked := c.Bool("spot-notice") || c.Bool("ec2"); asked || awscloud.OnInstance() {
		watching.Go(func() {
			watchTermination(ctx, log, awscloud.NewNotices(0), asked, func(at time.Time) {
				end(nil)
				select {
				case <-time.After(time.Until(at.Add(-spotMargin))):
				case <-running.Done():
				}
				handBack()
			})
		})
	}
	src := &refusable{directed: cl, now: time.Now, end: end}
	switch {
	case c.Bool("ec2"):
		src.most = refusedTimeout
	case cl.RenewToken == nil: // a token file may still be replaced
		src.most, src.first = strangerTimeout, true
	}
	if len(kinds) > 0 {
		if slices.ContainsFunc(kinds, agent.Kind.RunsClientCommand) {
			err = requireTokens(ctx, cl)
		}
		if err == nil {
			err = agent.Work(ctx, cfg, cl, kinds)
		}
		if !c.Bool("programs") || jobs.CodeOf(err) != jobs.CodeForbidden || cl.Token == "" {
			return err
		}
		cl.Worker, programs = cfg.Name, true
		if _, refused := cl.Enrol(ctx); refused != nil {
			return err
		}
		log.Info("a worker token owns no jobs; continuing as with --registered")
	}
	chains := func(cfg worker.Config) error { return p.compute(ctx, cfg, src) }
	if programs {
		err = agent.Registered{Config: cfg, Client: cl, IsInstance: c.Bool("ec2") || awscloud.OnInstance()}.Run(running, ctx, chains)
	} else {
		err = chains(cfg)
	}
	if err == nil {
		log.Info("worker stopped", "worker", cfg.Name)
	}
	if cause := context.Cause(ctx); err == nil && c.Context.Err() == nil && jobs.CodeOf(cause) != jobs.CodeInternal {
		return cause // nil if it was not the reason
	}
	return err
}

// workerStarted is the JSON output of a worker at its start.
type workerStarted struct {
	Worker   string   `json:"worker"`
	Instance string   `json:"instance"`
	Cores    int      `json:"cores"`
	Nodes    []string `json:"nodes"`
	Version  string   `json:"version"`
	PID      int      `json:"pid"`
}

// notices reports that the machine of the worker will be terminated.
type notices interface {
	Available(ctx context.Context) bool
	Wait(ctx context.Context) (awscloud.Interruption, error)
}

// watchTermination calls drain when the machine is about to be terminated. Unless
// --spot-notice is given, it does not wait for a missing metadata service.
func watchTermination(ctx context.Context, log *slog.Logger, n notices, asked bool, drain func(at time.Time)) {
	if !asked && !n.Available(ctx) {
		return
	}
	i, err := n.Wait(ctx)
	if err != nil {
		if ctx.Err() == nil { // else the worker ends
			log.Warn("cannot watch for Spot notices", "err", err)
		}
		return
	}
	log.Info("Spot notice received; stopping", "action", i.Action, "at", i.Time)
	drain(i.Time)
}

// compute runs the worker to its end.
func (p *program) compute(ctx context.Context, cfg worker.Config, src *refusable) error {
	err := worker.Run(ctx, cfg, src)
	if errors.Is(err, worker.ErrCutOff) {
		if refusal := src.refusal(); refusal != nil {
			return refusal
		}
		return fmt.Errorf("giving up after %s: %w", cfg.CutoffTimeout, cmp.Or(src.unreachable(), client.ErrUnreachable))
	}
	return err
}

func workerConfig(c *cli.Context) (worker.Config, error) {
	cfg := worker.Config{
		Name: c.String("name"), Version: node.Version(), Cores: c.Int("cores"), Lanes: c.Int("lanes"),
		IdleTimeout: c.Duration("idle-timeout"), CutoffTimeout: c.Duration("cutoff-timeout"),
		HeartbeatInterval: workerHeartbeat, Nice: true, Measure: true,
	}
	if cfg.Name == "" {
		cfg.Name = nameOf(hostname())
	}
	if err := workerName(cfg.Name); err != nil {
		return cfg, err
	}
	for _, f := range []struct {
		name    string
		n, most int
	}{{"cores", cfg.Cores, maxCores}, {"lanes", cfg.Lanes, hashchain.MaxLanes}} {
		if f.n > f.most || f.n == 0 && c.IsSet(f.name) {
			return cfg, usagef("--%s must be from 1 to %d: %d given", f.name, f.most, f.n)
		}
	}
	var chance [8]byte
	_, _ = rand.Read(chance[:]) // never fails
	cfg.Instance = hex.EncodeToString(chance[:])
	return cfg, nil
}

// nameOf derives a valid worker name from any hostname. Invalid characters become hyphens, and
// a hash of the hostname keeps such names distinct.
func nameOf(host string) string {
	if host == "" {
		return "worker-" + strings.ToLower(rand.Text()[:8])
	}
	if workerName(host) == nil {
		return host
	}
	plain := strings.Trim(notInNames.ReplaceAllString(host, "-"), "-.")
	sum := sha256.Sum256([]byte(host))
	return strings.TrimPrefix(fmt.Sprintf("%.54s-%x", plain, sum[:4]), "-")
}

var notInNames = regexp.MustCompile(`[^A-Za-z0-9.-]+`)

// workerName returns an error for a name that nodes would reject.
func workerName(name string) error {
	if len(name) > 63 {
		return usagef("--name must have at most 63 characters: %d given", len(name))
	}
	if notInNames.MatchString(name) {
		return usagef("--name must be letters, digits, hyphens and dots: %q given", name)
	}
	return nil
}
