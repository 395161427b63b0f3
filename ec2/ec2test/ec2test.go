// Package ec2test is a fake EC2 with the behaviour that a scheduler must cope with: lists that lag behind and may be
// older than the previous list, idempotency tokens, launches that fail for lack of capacity but still bind their token to
// their parameters, lost responses, and instances that boot slowly, fail or are interrupted. [EC2] is an http.Handler
// with EC2's wire protocol, for the real SDK. [EC2.Cloud] skips HTTP, for thousands of fast tests.
//
// The fake checks no signature, implements few actions, and starts nothing.
package ec2test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/ec2"
)

const (
	shutdownTime  = 20 * time.Second
	listRetention = time.Hour      // how long an instance stays listed after it has ended
	tokenTTL      = 24 * time.Hour // how long a token stays bound after the instance has ended
)

// Options configure the fake. The zero value is a cloud without faults.
type Options struct {
	// Now is the clock. The default is time.Now.
	Now func() time.Time
	// Rand chooses the lag of each list. The default is seeded with 1.
	Rand *rand.Rand
	// Boot is how long an instance is pending.
	Boot time.Duration
	// Shutdown is how long an instance is shutting down. The default is 20 s.
	Shutdown time.Duration
	// Lag is the maximum staleness of a list. Each list has its own random lag.
	Lag time.Duration
	// DeadInstance applies to a launch that reuses the token of a terminated instance. If it is set, the launch returns
	// that instance instead of an error. The real EC2 may do either.
	DeadInstance bool
	// Fault may make a call fail before it has any effect. If it returns nil, the call continues. It is called with
	// the lock held.
	Fault func(c Call) *Fault
	// OnLaunch is called with each new instance and with all live instances, including the new one.
	OnLaunch func(i Instance, alive []Instance)
	// Address returns the private address of the n-th instance, counting from 1. By default, addresses are assigned in
	// sequence from 10.0.0.0/16.
	Address func(n int) string
	// Zones maps a subnet to its zone. Any other subnet is in zone-1.
	Zones map[string]string
	// PageSize is the maximum number of instances in a response. The default is 1000.
	PageSize int
	// Quota returns an error code if a quota of the account rejects one more instance, and otherwise "". On-demand and
	// Spot instances have separate quotas, and so do families of types.
	Quota func(i Instance, alive []Instance) string
	// FreePlan rejects launches of all but FreePlanTypes. A dry run succeeds all the same:
	// AWS does not document whether it checks the plan.
	FreePlan bool
	// AnyInstance simulates a policy without tag conditions. Terminating an unknown ID then gives
	// InvalidInstanceID.NotFound instead of UnauthorizedOperation.
	AnyInstance bool
}

// FreePlanTypes are the instance types that an account on AWS's Free plan may launch.
var FreePlanTypes = []string{"t3.micro", "t3.small", "t4g.micro", "t4g.small", "c7i-flex.large", "m7i-flex.large"}

// NotFreeTier is EC2's message when the Free plan rejects a type that is not in FreePlanTypes.
const NotFreeTier = "The specified instance type is not eligible for Free Tier. " +
	"For a list of Free Tier instance types, run 'describe-instance-types' with the filter 'free-tier-eligible=true'."

// Call describes a request to the fake.
type Call struct {
	Action, Token string
	Type, Subnet  string
	Profile       string // name of the instance profile
	Spot, Public  bool   // Public means that the launch requests a public address
	IsHardened    bool   // the launch requires IMDSv2, encrypts its volume and has tags
	Page          int    // page number of a DescribeInstances call, counting from 0
}

// Fault describes how a call fails.
type Fault struct {
	// Code is EC2's error code. It is empty if LoseReply is set.
	Code string
	// Status is the HTTP status. The default is 400.
	Status int
	Text   string
	// Bind binds the token to the parameters although nothing was launched, like a
	// launch that failed for capacity.
	Bind bool
	// LoseReply carries out the request and then cuts the connection.
	LoseReply bool
	// Fails launches an instance that ends a second later, with Text as the reason. The response to the launch reports
	// success.
	Fails bool
}

// Instance is the true state of an instance. Responses may show an earlier state.
type Instance struct {
	ID, Image, Type, Subnet, Zone string
	Address                       string
	Spot                          bool
	Public                        bool   // the instance has a public address, equal to its private address
	Group                         string // the first of its security groups
	Profile                       string // name of its instance profile
	GiB                           int    // volume size; 0 means the image's size
	ShutdownTerminates            bool
	UserData                      string // boot script, in base64
	Token                         string
	Tags                          map[string]string
	LaunchedAt                    time.Time
	RunningAt                     time.Time
	EndedAt                       time.Time // time at which the shutdown began; zero while the instance is alive
	StoppedAt                     time.Time
	Reason                        string
}

// Alive reports whether the instance has not begun to terminate.
func (i Instance) Alive() bool { return i.EndedAt.IsZero() }

// state returns the state that a response with the given lag shows, or "" if it does not list the instance.
func (i *Instance) state(now time.Time, lag, shutdown time.Duration) ec2.State {
	seen := now.Add(-lag)
	switch {
	case seen.Before(i.LaunchedAt):
		return ""
	case !i.EndedAt.IsZero() && !seen.Before(i.EndedAt.Add(listRetention)):
		return ""
	case !i.EndedAt.IsZero() && !seen.Before(i.EndedAt.Add(shutdown)):
		return ec2.Terminated
	case !i.EndedAt.IsZero() && !seen.Before(i.EndedAt):
		return ec2.ShuttingDown
	case !i.StoppedAt.IsZero() && !seen.Before(i.StoppedAt):
		return ec2.Stopped
	case seen.Before(i.RunningAt):
		return ec2.Pending
	}
	return ec2.Running
}

// EC2 is the fake. It is safe for concurrent use.
type EC2 struct {
	o Options

	mu            sync.Mutex // guards the fields below
	list          []*Instance
	byID          map[string]*Instance
	tokens        map[string]*token // bound tokens, by token and zone
	disruptedZone string            // the zone that is disrupted
	calls         map[string]int
	next          int          // number of instances launched so far
	vcpuQuotas    map[bool]int // vCPU limits, keyed by whether they are for Spot; nil means no limit
	unknown       *Instance    // see ListUnknown
}

type token struct {
	params string
	id     string // instance ID, or "" if a failed launch bound the token
}

// New returns a fake without instances.
func New(o Options) *EC2 {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Rand == nil {
		o.Rand = rand.New(rand.NewPCG(1, 1))
	}
	o.Shutdown = cmp.Or(o.Shutdown, shutdownTime)
	return &EC2{o: o, byID: map[string]*Instance{}, tokens: map[string]*token{}, calls: map[string]int{}}
}

// failure is an error response, or a response that was lost.
type failure struct {
	code, text string
	status     int
	lost       bool
}

func (f *failure) Error() string { return cmp.Or(f.code, "lost reply") + ": " + f.text }

func newFailure(status int, code, format string, args ...any) *failure {
	return &failure{code: code, status: status, text: fmt.Sprintf(format, args...)}
}

// beginCall counts the call and returns the Fault injected into it, if any. The failure is non-nil if the call must fail
// at once, without any effect.
func (e *EC2) beginCall(c Call) (*Fault, *failure) {
	e.calls[c.Action]++
	if e.o.Fault == nil {
		return nil, nil
	}
	f := e.o.Fault(c)
	if f == nil || f.LoseReply || f.Bind || f.Fails {
		return f, nil
	}
	return f, newFailure(cmp.Or(f.Status, 400), f.Code, "%s", f.Text)
}

// launch has the parameters of RunInstances.
type launch struct {
	Instance
	count      int
	params     string // all parameters except the token
	dry        bool
	isHardened bool
}

func (e *EC2) run(l launch) ([]Instance, *failure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	fault, fail := e.beginCall(Call{
		Action: "RunInstances", Token: l.Token, Type: l.Type, Subnet: l.Subnet, Profile: l.Profile,
		Spot: l.Spot, Public: l.Public, IsHardened: l.isHardened,
	})
	if fail != nil {
		return nil, fail
	}

	if l.dry {
		return nil, newFailure(412, "DryRunOperation", "Request would have succeeded, but DryRun flag is set.")
	}
	if e.o.FreePlan && !slices.Contains(FreePlanTypes, l.Type) {
		return nil, newFailure(400, "InvalidParameterCombination", NotFreeTier)
	}

	now := e.o.Now()
	zone := cmp.Or(e.o.Zones[l.Subnet], "zone-1")
	if zone == e.disruptedZone {
		return nil, zoneUnavailableError()
	}

	key := l.Token + " in " + zone
	lost := func(out []Instance) ([]Instance, *failure) {
		if fault != nil && fault.LoseReply {
			return nil, &failure{lost: true}
		}
		return out, nil
	}

	if t := e.tokens[key]; t != nil && l.Token != "" {
		i := e.byID[t.id]
		switch {
		case i != nil && !i.Alive() && now.Sub(i.EndedAt) > tokenTTL:
			// The token has expired, so it launches a new instance.
		case t.params != l.params:
			return nil, newFailure(400, "IdempotentParameterMismatch", "The token %s was used with other parameters", l.Token)
		case i == nil:
			// A failed launch bound the token to these same parameters, so this launch may proceed.
		case !i.Alive() && !e.o.DeadInstance:
			return nil, newFailure(400, "IdempotentInstanceTerminated", "The instance %s of token %s is terminated", i.ID, l.Token)
		default:
			return lost([]Instance{*i})
		}
	}

	if l.Token != "" {
		e.tokens[key] = &token{params: l.params}
	}
	if fault != nil && fault.Bind {
		return nil, newFailure(cmp.Or(fault.Status, 500), fault.Code, "%s", fault.Text)
	}

	if fail := e.checkVCPUs(l.Instance); fail != nil {
		return nil, fail
	}
	if e.o.Quota != nil {
		if code := e.o.Quota(l.Instance, e.alive()); code != "" {
			return nil, newFailure(400, code, "the account has as many as it may")
		}
	}

	var out []Instance
	for range max(l.count, 1) {
		i := l.Instance
		e.next++
		i.ID = fmt.Sprintf("i-0%016x", uint64(e.next)*0x9e3779b97f4a7c15) // IDs are unique, as in EC2
		i.Address = cmp.Or(l.Address, e.address(e.next))
		i.Zone, i.LaunchedAt, i.RunningAt = zone, now, now.Add(e.o.Boot)
		if fault != nil && fault.Fails {
			i.EndedAt, i.Reason = now.Add(time.Second), fault.Text
			i.RunningAt = i.RunningAt.Add(time.Second) // it never runs
		}

		e.list, e.byID[i.ID] = append(e.list, &i), &i
		if l.Token != "" {
			e.tokens[key].id = i.ID
		}
		out = append(out, i)
		if e.o.OnLaunch != nil && i.Alive() {
			e.o.OnLaunch(i, e.alive())
		}
	}

	return lost(out)
}

// address returns the private address of the n-th instance, unless its launch names one.
func (e *EC2) address(n int) string {
	if e.o.Address != nil {
		return e.o.Address(n)
	}
	return fmt.Sprintf("10.0.%d.%d", n/250, 1+n%250)
}

func (e *EC2) alive() []Instance {
	var out []Instance
	for _, i := range e.list {
		if i.Alive() {
			out = append(out, *i)
		}
	}
	return out
}

// launchResponse returns an instance as shown in the response to its launch.
func (e *EC2) launchResponse(i Instance) listedInstance {
	now := e.o.Now()
	// A launch shows a terminated instance even after lists have dropped it.
	if !i.Alive() && !now.Before(i.EndedAt) {
		return listedInstance{i, ec2.Terminated}
	}
	return listedInstance{i, i.state(now, 0, e.o.Shutdown)}
}

// listedInstance is an instance as shown in a response.
type listedInstance struct {
	Instance
	state ec2.State
}

// describe returns one page of instances.
func (e *EC2) describe(page int, ids []string, match func(listedInstance) bool) (out []listedInstance, more bool, fail *failure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, fail := e.beginCall(Call{Action: "DescribeInstances", Page: page}); fail != nil {
		return nil, false, fail
	}
	if e.disruptedZone != "" && (len(ids) == 0 || slices.ContainsFunc(ids, func(id string) bool { return e.byID[id] != nil && e.byID[id].Zone == e.disruptedZone })) {
		return nil, false, zoneUnavailableError()
	}

	now, lag := e.o.Now(), time.Duration(0)
	if e.o.Lag > 0 {
		lag = time.Duration(e.o.Rand.Int64N(int64(e.o.Lag)))
	}
	for _, id := range ids {
		if i := e.byID[id]; i == nil || i.state(now, lag, e.o.Shutdown) == "" {
			return nil, false, newFailure(400, "InvalidInstanceID.NotFound", "The instance ID '%s' does not exist", id)
		}
	}

	if len(ids) == 0 && e.unknown != nil && len(e.alive()) > 0 {
		if s := (listedInstance{*e.unknown, ec2.Running}); match(s) {
			out = append(out, s)
		}
	}
	for _, i := range e.list {
		s := listedInstance{*i, i.state(now, lag, e.o.Shutdown)}
		if s.state != "" && (len(ids) == 0 || slices.Contains(ids, i.ID)) && match(s) {
			out = append(out, s)
		}
	}

	size := e.o.PageSize
	if size <= 0 {
		size = 1000
	}
	from := min(page*size, len(out))
	to := min(from+size, len(out))
	return out[from:to], to < len(out), nil
}

func (e *EC2) terminate(ids []string, dry bool) *failure {
	e.mu.Lock()
	defer e.mu.Unlock()
	fault, fail := e.beginCall(Call{Action: "TerminateInstances"})
	if fail != nil {
		return fail
	}

	for _, id := range ids {
		switch {
		case e.byID[id] != nil:
		case e.o.AnyInstance:
			return newFailure(400, "InvalidInstanceID.NotFound", "The instance ID '%s' does not exist", id)
		default:
			denial := Unauthorized()
			return newFailure(denial.Status, denial.Code, "%s", denial.Text)
		}
	}
	if dry {
		return newFailure(412, "DryRunOperation", "Request would have succeeded, but DryRun flag is set.")
	}

	for _, id := range ids {
		e.end(e.byID[id], "Client.UserInitiatedShutdown: User initiated shutdown")
	}
	if fault != nil && fault.LoseReply {
		return &failure{lost: true}
	}

	return nil
}

func (e *EC2) end(i *Instance, why string) {
	if i.Alive() {
		i.EndedAt, i.Reason = e.o.Now(), why
	}
}

// Shutdown powers an instance off from inside, which terminates or stops the instance according to the
// launch parameters. The result reports whether the instance was alive.
func (e *EC2) Shutdown(id string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	i := e.byID[id]
	if i == nil || !i.Alive() {
		return false
	}
	if i.ShutdownTerminates {
		e.end(i, "Client.InstanceInitiatedShutdown: Instance initiated shutdown")
	} else {
		i.StoppedAt = e.o.Now()
	}
	return true
}

// Start starts a stopped instance with the given address.
func (e *EC2) Start(id, address string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.byID[id].StoppedAt = time.Time{}
	e.byID[id].Address = address
}

// Disrupt starts the disruption of a zone; an empty zone ends it. Nothing can be launched in the zone. As documented
// for DescribeInstances, instances can then be described only by ID, and only if none of them is in that zone.
func (e *EC2) Disrupt(zone string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.disruptedZone = zone
}

func zoneUnavailableError() *failure {
	return newFailure(503, "Unavailable", "The service is unavailable. Please try again shortly.")
}

// Reclaim interrupts a Spot instance.
func (e *EC2) Reclaim(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := e.byID[id]; i != nil {
		e.end(i, "Server.SpotInstanceTermination: Spot instance termination")
	}
}

// Alive returns the live instances, oldest first.
func (e *EC2) Alive() []Instance {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.alive()
}

// All returns every instance that was ever launched.
func (e *EC2) All() []Instance {
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []Instance
	for _, i := range e.list {
		out = append(out, *i)
	}
	return out
}

// Calls returns how often an action was called.
func (e *EC2) Calls(action string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.calls[action]
}

// tagString returns all tags, sorted.
func tagString(tags map[string]string) string {
	var b strings.Builder
	for _, k := range slices.Sorted(maps.Keys(tags)) {
		fmt.Fprintf(&b, "%s=%s;", k, tags[k])
	}
	return b.String()
}
