package run

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/web/client"
)

const (
	// A job stays away from others for so long if this process dies: ownTTL where only the
	// same run could want it, which gets it at once, and sharedTTL else.
	ownTTL    = time.Minute
	sharedTTL = 7 * time.Second
	// otherWait is how long the end of a job of another worker is waited for until it is asked
	// for again: that worker may have died.
	otherWait = 2 * time.Second
	// maxWaiting bounds the outputs that wait for their turn, a few hundred bytes each.
	maxWaiting = 100_000
	// keptAll is how many bytes of outputs wait in memory for their turn.
	keptAll = 64 << 20
	// sentTogether is up to how large an output is sent with others, and maxReports with
	// how many: less than 16 MiB in all. The node need not keep larger ones for long.
	sentTogether = 64 << 10
	maxReports   = 100
	// lastWord is the time for reports once the run was interrupted.
	lastWord = 5 * time.Second
	// keptFiles bounds the larger ones that wait in a file.
	keptFiles = 64
)

// Config is one run.
type Config struct {
	Client  *client.Client // of the node that keeps the jobs
	Worker  string         // the name under which this process does them
	State   string         // folder that remembers unfinished runs
	Owner   string         // whatever makes the runs of two users or nodes differ
	Command []string       // the program and its arguments, with placeholders
	Inputs  func(yield func(Input) bool) error
	Known   bool     // Inputs may be called again: all are checked before any is run
	Lists   []string // files that Inputs reads its lines from
	Kind    string   // "" is the program's name
	Label   string
	Key     string // "" but for a run that is never done twice
	Out     string // pattern of the files for the outputs; "" writes them to Stdout
	Stdout  io.Writer

	Jobs     int               // at once
	Runners  []*command.Runner // for the first of those, if the caller has prepared some
	Retries  int
	Timeout  time.Duration // of one try; 0 is none
	Priority int
	Max      int64 // bytes of one output
	// Inbox is the folder through which the node takes large outputs without a copy, on the
	// disk of State; "" is none.
	Inbox string

	// Shared lets other workers of the node do the jobs, too: what these need travels along.
	// The rest is for them.
	Shared    bool
	Elsewhere bool     // nothing is done here
	Detach    bool     // the jobs are submitted, and nothing more
	With      []string // files that travel besides those that the command names
	Env       []string // variables that do
	Cores     int      // that a program needs; 0 is 1
	Memory    int64    // bytes; 0 is not known

	// Started is called when a program begins here, once for each try, and Stopped when it is
	// over. Ended is called when a job has ended for good, and Stays when it is done here
	// because what it needs cannot travel. Waits is called with why nothing goes on, and with
	// "" when it does again. They are never called at the same time, and must not block.
	Started, Stopped func(Input)
	Ended            func(Result)
	Stays            func(in Input, why string)
	Waits            func(why string)
	// Sent is called before them, with the files that travel with each job, if there are any.
	Sent func(files []client.TaskFile)
}

// Result is how one job has ended.
type Result struct {
	Input  Input
	ID     jobs.ID
	Target string // the file with the output, "" is Stdout
	Bytes  int64
	Took   time.Duration // 0: it was not done here
	Before bool          // it was done in an earlier process
	Err    error         // why it has no output
}

// Summary is how a run has ended.
type Summary struct {
	Run                  string // its name in lists
	Done, Failed, Before int    // Before: of those done, in an earlier process
	Elsewhere            int    // others go on with so many, after an interruption
	Bytes                int64
	Again                bool // it went on from where an earlier process was
}

// run is a run at work.
type run struct {
	Config
	ctx     context.Context //nolint:containedctx // of the one run
	stop    context.CancelCauseFunc
	path    string // of the program
	folder  string // the current one, without links
	env     []string
	state   *state // nil with a key
	name    string // of the run's jobs
	tag     string // of them in lists: see jobs.Tags.Run
	runners chan *command.Runner
	null    *os.File          // standard input of programs without one
	targets map[string]string // files of the outputs, and whose they are
	sources map[string]bool   // files that are read besides the inputs: no output may replace one
	seen    map[string]int    // how often each input came
	pace    pace
	ttl     time.Duration // of a lease without a word of this process
	baggage baggage
	sends   chan struct{} // has a token for each input on its way
	submits together[client.Task, client.Owned]
	reports together[client.OwnReport, error]

	front atomic.Pointer[job] // that all wait for
	busy  atomic.Int64        // programs that run here
	ready atomic.Int64        // those, and the leased jobs that wait for a place

	mu    sync.Mutex // guards what follows
	kept  int64      // bytes of outputs in memory
	files int        // outputs in files

	telling sync.Mutex // guards the rest, and is held while Started and Ended are called
	sum     Summary
	drop    []jobs.ID // whose outputs the node need not keep once the run is over
}

// Run does all jobs and returns when their outputs were written. The error is for the run
// as a whole; jobs that failed are in the summary. When ctx is done the programs are ended
// and the rest is left for the next time.
func Run(ctx context.Context, cfg Config) (Summary, error) {
	path, err := cfg.program()
	if err != nil {
		return Summary{}, err
	}
	if err := jobs.CheckKind("flag", cfg.Kind); err != nil {
		return Summary{}, err
	}
	folder, err := os.Getwd()
	if err == nil {
		folder, err = filepath.EvalSymlinks(folder)
	}
	if err != nil {
		return Summary{}, fmt.Errorf("find the current folder: %w", err)
	}
	r := &run{Config: cfg, path: path, folder: folder, env: environment(), targets: map[string]string{}, seen: map[string]int{}, runners: make(chan *command.Runner, cfg.Jobs), sends: make(chan struct{}, sending)}
	r.sources = map[string]bool{}
	for _, name := range slices.Concat(cfg.Lists, cfg.With) {
		r.sources[r.resolve(name)] = true
	}
	if cfg.Known {
		if err := r.check(); err != nil {
			return Summary{}, err
		}
	}
	if cfg.Shared {
		if r.baggage, err = r.pack(ctx); err != nil {
			return Summary{}, err
		}
		if why := r.baggage.stays; why != "" && cfg.Elsewhere {
			return Summary{}, fmt.Errorf("nothing can be done elsewhere: %s", why)
		}
		if len(r.baggage.files) > 0 && cfg.Sent != nil {
			cfg.Sent(r.baggage.files)
		}
	}
	if !cfg.Shared || r.baggage.stays != "" {
		if r.baggage.files, err = hashFiles(cfg.With); err != nil {
			return Summary{}, err
		}
	}
	r.ttl = ownTTL
	if cfg.Shared || cfg.Key != "" { // the same line may run elsewhere at this moment
		r.ttl = sharedTTL
		r.Worker += "-" + strings.ToLower(rand.Text()[:6])
	}
	if cfg.Key != "" {
		r.name = "key " + cfg.Key
	} else {
		s, again, err := openState(cfg.State, identity(append([]string{cfg.Owner, folder, cfg.Out, cfg.Label, cfg.Kind}, cfg.Command...)...))
		if err != nil {
			return Summary{}, err
		}
		defer s.close()
		r.state, r.name, r.sum.Again = s, s.name, again
	}
	r.tag = clip(cmp.Or(cfg.Label, cfg.Kind) + "~" + identity(r.name)[:8])
	r.sum.Run = r.tag
	if r.null, err = os.Open(os.DevNull); err != nil {
		return r.sum, fmt.Errorf("open an empty input: %w", err)
	}
	defer r.null.Close()
	for i := range cfg.Jobs {
		runner := new(command.Runner)
		if i < len(cfg.Runners) {
			runner = cfg.Runners[i]
		}
		r.runners <- runner
	}
	defer func() {
		for range cfg.Jobs {
			(<-r.runners).Close()
		}
	}()
	err = r.all(ctx)
	return r.sum, err
}

// program returns where the program is here, and sets the kind to its name if there is none.
func (cfg *Config) program() (string, error) {
	if len(cfg.Command) == 0 {
		if cfg.Elsewhere && cfg.Kind != "" {
			return "", nil // the workers of the kind know what to do
		}
		return "", errors.New("there is no command")
	}
	name := cfg.Command[0]
	if strings.ContainsAny(name, " |;<>") {
		if _, err := exec.LookPath(name); err != nil { // it was quoted as a whole, as for a shell
			return "", fmt.Errorf("there is no program %q here: give its arguments without quotes around all, or a line for the shell by: -- sh -c 'LINE with \"$1\"' sh {}", name)
		}
	}
	if hasPlaceholder(name) {
		return "", fmt.Errorf("the program is %q: it must be the same for every input", name)
	}
	if cfg.Kind == "" {
		cfg.Kind = kindOf(name)
	}
	if cfg.Elsewhere {
		return "", nil
	}
	path, err := exec.LookPath(name)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return "", fmt.Errorf("there is no program %q here: %w", name, errors.Unwrap(err))
	}
	if path, err = filepath.Abs(path); err != nil {
		return "", fmt.Errorf("find the program: %w", err)
	}
	return path, nil
}

// kindOf makes a kind of a program's name.
func kindOf(program string) string {
	kind := strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune("._+@-", c) {
			return c
		}
		return '-'
	}, base(program))
	return kind[:min(len(kind), jobs.MaxKindBytes)]
}

// environment is the user's, without settings of ours.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") })
}

// all feeds the jobs, and delivers their outputs in order.
func (r *run) all(ctx context.Context) error {
	r.ctx, r.stop = context.WithCancelCause(ctx)
	defer r.stop(nil)
	last, over := context.WithCancel(context.WithoutCancel(ctx)) // for the last words
	defer over()
	defer context.AfterFunc(r.ctx, func() { time.AfterFunc(lastWord, over) })()
	most := 0
	if r.Shared {
		most = maxShared
	}
	r.pace.init(r.Jobs, spareJobs(r.Jobs), most)
	supplied := func(waiting int) bool { return r.ready.Load() > int64(4*r.Jobs+waiting/2) }
	r.submits = together[client.Task, client.Owned]{pays: supplied, most: client.MaxOwnBatch, call: func(ts []client.Task) ([]client.Owned, error) {
		return r.Client.SubmitOwnBatch(r.ctx, ts, r.Worker, r.ttl)
	}}
	r.reports = together[client.OwnReport, error]{pays: supplied, most: maxReports, call: func(rs []client.OwnReport) ([]error, error) {
		return r.Client.ReportOwn(last, rs)
	}}
	order, delivered := make(chan *job, maxWaiting), make(chan struct{})
	var working sync.WaitGroup
	working.Go(func() {
		defer close(order)
		turn := make(chan struct{})
		close(turn)
		fed := r.Inputs(func(in Input) bool {
			j, wrong := r.prepare(in) // that is for this job alone: the others go on
			if !r.pace.begin(r.ctx) {
				return false
			}
			j.turn, turn = turn, j.began
			working.Go(func() {
				defer r.pace.end()
				defer close(j.done)
				defer j.begin()
				if wrong == nil {
					wrong = r.do(j)
				}
				r.end(j, wrong)
			})
			select {
			case order <- j:
				return true
			case <-r.ctx.Done():
				<-j.done
				r.forget(j)
				return false
			}
		})
		if fed != nil {
			r.stop(fed)
		}
	})
	if r.Inbox == "" && r.Waits != nil && !r.Detach {
		working.Go(func() { r.watch(delivered) })
	}
	for j := range order {
		r.front.Store(j)
		close(j.first)
		<-j.done
		r.deliver(j)
	}
	close(delivered)
	working.Wait()
	if r.ctx.Err() != nil {
		return context.Cause(r.ctx)
	}
	return r.settle()
}

// check finds what is wrong with any input before one is run.
func (r *run) check() error {
	var wrong error
	err := r.Inputs(func(in Input) bool {
		_, wrong = r.prepare(in)
		return wrong == nil
	})
	if err == nil && wrong == nil && r.Out != "" {
		err = r.Inputs(func(in Input) bool {
			if other, taken := r.targets[r.resolve(in.Name)]; taken {
				wrong = fmt.Errorf("--out %s gives %q for %q, and that is an input, too", r.Out, in.Name, other)
			}
			return wrong == nil
		})
	}
	clear(r.seen)
	clear(r.targets)
	return errors.Join(err, wrong)
}
