package admission

import (
	"context"
	"math"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"workmanager/jobs"
	"workmanager/web/server/auth"
	"workmanager/web/server/upload"
)

// This file applies rate limits. A caller has two accounts, by token and by address, and each request is
// charged to both. Requests of the peer are not charged, nor are loopback requests where no token
// is required.

// Place is a class of long-running requests, whose concurrency is limited per node and per caller.
type Place int

// The classes of long requests.
const (
	PlaceWait    Place = iota // a long poll, a stream, a watched job
	PlaceBatch                // a batch in progress, which holds buffers and a file of replies
	PlaceChannel              // a long poll of a channel, or a reader of a live text
	numPlaces
)

var placeNames = [numPlaces]string{"long polls and streams", "batches", "long polls of channels and texts"}

// Traffic is a class of requests with its own allowance of a caller's rate limits. Producers and workers often share a
// token, and the submits of the former must not cost the latter their leases.
type Traffic int

// The classes of traffic.
const (
	OtherTraffic Traffic = iota
	LeaseTraffic         // leases, renewals and reports
	numTraffic
)

// BusyRetry is the Retry-After value used when the time until capacity frees up is unknown.
const BusyRetry = time.Second

// maxBatches bounds the batches in progress.
const maxBatches = 256

const (
	// rateBurst is the burst size of a rate limit, in seconds' worth of the rate.
	rateBurst = 2
	// maxDebt is how far a caller may exceed its byte rate, in seconds' worth, before its next request is
	// rejected. A body in progress is throttled, never aborted.
	maxDebt = 1
	// minBurstBytes is the minimum burst of a byte rate limit. It must cover one read of a body.
	minBurstBytes = 1 << 20

	// maxAccounts bounds the accounts in memory, some 700 bytes each.
	maxAccounts = 16_384
	// accountIdleTimeout is how long an unused, idle account is kept.
	accountIdleTimeout = time.Minute
	// evictionSample is how many accounts or connections are sampled to choose the oldest for eviction.
	evictionSample = 16
)

// account holds the rate limiters and open long requests of one token or address.
type account struct {
	callerName    string                    // the caller's name in errors
	requests      [numTraffic]*rate.Limiter // nil means no limit
	bytes         [numTraffic]*rate.Limiter // nil means no limit
	unknownTokens *rate.Limiter             // only for an address; nil means no limit
	longRequests  [numPlaces]atomic.Int64
	lastUsed      time.Time // guarded by accounts.mu
}

// accountKey names an account: a role and a name, or an address.
type accountKey struct {
	role auth.Role
	name string
	addr netip.Addr

	fleetWorker string // set if the caller is a client's handler on a fleet worker, which gets its own account
}

func accountOf(c auth.Caller) accountKey {
	key := accountKey{role: c.Role, name: c.Name}
	if c.Role == auth.Client {
		key.fleetWorker = c.FleetWorker
	}
	return key
}

// String returns the caller's name in errors.
func (k accountKey) String() string {
	if k.addr.IsValid() {
		return "address " + k.addr.String()
	}
	if k.fleetWorker != "" {
		return "client " + strconv.Quote(k.name) + " on worker " + k.fleetWorker
	}
	return k.role.Name() + " " + strconv.Quote(jobs.Clip(k.name))
}

// accounts has the accounts of recent callers. It is safe for concurrent use.
type accounts struct {
	limits jobs.Limits
	max    int

	mu      sync.Mutex // guards what follows
	byKey   map[accountKey]*account
	sweptAt time.Time
}

func newAccounts(l jobs.Limits) *accounts {
	return &accounts{limits: l, max: maxAccounts, byKey: map[accountKey]*account{}}
}

func newRateLimiter(n int64, minBurst int) *rate.Limiter {
	if n <= 0 {
		return nil
	}
	burst := min(n, math.MaxInt32/rateBurst) * rateBurst
	return rate.NewLimiter(rate.Limit(n), max(int(burst), minBurst))
}

// get returns the account of key, creating it if necessary.
func (t *accounts) get(key accountKey, now time.Time) *account {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.byKey[key]
	if a == nil {
		t.makeRoom(now)
		a = &account{callerName: key.String()}
		for traffic := range numTraffic {
			a.requests[traffic] = newRateLimiter(t.limits.Rate, 1)
			a.bytes[traffic] = newRateLimiter(t.limits.RateBytes, minBurstBytes)
		}
		if key.addr.IsValid() && t.limits.Tries > 0 {
			a.unknownTokens = rate.NewLimiter(rate.Limit(float64(t.limits.Tries)/60), t.limits.Tries)
		}
		t.byKey[key] = a
	}

	a.lastUsed = now
	return a
}

// makeRoom periodically drops idle accounts. If the table is full, it also evicts an account that
// has not been used for long. mu is held.
func (t *accounts) makeRoom(now time.Time) {
	sweepInterval := accountIdleTimeout
	if len(t.byKey) >= t.max {
		sweepInterval = time.Second
	}
	if now.Sub(t.sweptAt) > sweepInterval {
		t.sweptAt = now
		for k, a := range t.byKey {
			if now.Sub(a.lastUsed) > accountIdleTimeout && a.isIdle(now) {
				delete(t.byKey, k)
			}
		}
	}

	for len(t.byKey) >= t.max {
		var oldest accountKey
		var since time.Time
		seen := 0
		for k, a := range t.byKey { // map order is random, so this is a random sample
			if seen == 0 || a.lastUsed.Before(since) {
				oldest, since = k, a.lastUsed
			}
			seen++
			if seen == evictionSample {
				break
			}
		}

		delete(t.byKey, oldest)
	}
}

// isIdle reports whether the account has no rate limit debt and no open long requests.
func (a *account) isIdle(now time.Time) bool {
	for i := range a.longRequests {
		if a.longRequests[i].Load() > 0 {
			return false
		}
	}
	for _, l := range a.bytes {
		if l != nil && l.TokensAt(now) < 0 {
			return false
		}
	}
	return a.unknownTokens == nil || a.unknownTokens.TokensAt(now) >= float64(a.unknownTokens.Burst())-1
}

func (t *accounts) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byKey)
}

// timeUntilTokens returns how long it takes until l has n tokens.
func timeUntilTokens(l *rate.Limiter, now time.Time, n float64) time.Duration {
	deficit := n - l.TokensAt(now)
	if deficit <= 0 {
		return 0
	}
	return time.Duration(min(deficit/float64(l.Limit()), 3600) * float64(time.Second))
}

// admit charges a request, or returns the reason for rejection.
func (a *account) admit(now time.Time, traffic Traffic) (refusal, error) {
	if l := a.bytes[traffic]; l != nil {
		if wait := timeUntilTokens(l, now, -maxDebt*float64(l.Limit())); wait > 0 {
			return refusedBytes, jobs.Errorf(jobs.CodeLimited, "%s: more than %d bytes per second, the limit per caller (--rate-bytes)", a.callerName, int64(l.Limit())).Retry(wait)
		}
	}
	if l := a.requests[traffic]; l != nil && !l.AllowN(now, 1) {
		return refusedRate, jobs.Errorf(jobs.CodeLimited, "%s: more than %d requests per second, the limit per caller (--rate)", a.callerName, int64(l.Limit())).Retry(timeUntilTokens(l, now, 1))
	}
	return 0, nil
}

// chargeUnknownToken counts a request with an unknown token, or returns an error if the address has
// sent too many.
func (a *account) chargeUnknownToken(now time.Time) error {
	if l := a.unknownTokens; l != nil && !l.AllowN(now, 1) {
		return jobs.Errorf(jobs.CodeLimited, "%s: more than %d unknown tokens per minute, the limit per address (--max-tries)", a.callerName, l.Burst()).Retry(timeUntilTokens(l, now, 1))
	}
	return nil
}

// admission is the context of a request: the authenticated caller, and the accounts to charge.
type admission struct {
	context.Context //nolint:containedctx // the type is itself a context
	caller          auth.Caller
	isAuthenticated bool
	traffic         Traffic
	addr            netip.Addr
	accounts        [2]*account // the address's account and the token's account; nil entries are not charged
}

type admissionKey struct{}

// Value implements context.Context.
func (a *admission) Value(key any) any {
	if _, ok := key.(admissionKey); ok {
		return a
	}
	return a.Context.Value(key)
}

// admissionOf returns the request's admission, or nil if no limits apply.
func admissionOf(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// admit charges the request to all accounts of a.
func (g *Gate) admit(a *admission, now time.Time) error {
	for _, acc := range a.accounts {
		if acc == nil {
			continue
		}
		if why, err := acc.admit(now, a.traffic); err != nil {
			g.refused.count(why)
			return err
		}
	}
	return nil
}

// MeterOf returns the meter that charges the body of a request to its caller's limit of bytes per second.
func MeterOf(ctx context.Context) upload.Meter { return admissionOf(ctx) }

// Charge charges n bytes of a body, and returns how long to wait before the next read. a may be nil.
func (a *admission) Charge(n int) (wait time.Duration) {
	if a == nil || n <= 0 {
		return 0
	}
	now := time.Now()
	for _, acc := range a.accounts {
		if acc == nil || acc.bytes[a.traffic] == nil {
			continue
		}
		limiter := acc.bytes[a.traffic]
		for left, burst := n, limiter.Burst(); left > 0; left -= burst {
			r := limiter.ReserveN(now, min(left, burst))
			wait = max(wait, r.DelayFrom(now))
		}
	}
	return wait
}

// Acquire counts n long requests of a class against the server's and the caller's limits, and returns a
// function that releases them.
func (g *Gate) Acquire(ctx context.Context, kind Place, n int) (release func(), err error) {
	nodeLimit := int64(g.accounts.limits.Waiters)
	switch kind {
	case PlaceBatch:
		nodeLimit = min(nodeLimit, maxBatches)
	case PlaceChannel:
		nodeLimit /= 2 // by default, the long requests of all classes then fit the limits on connections
	default:
	}

	a := admissionOf(ctx)
	if a == nil {
		a = &admission{}
	}

	undo := func() {
		g.longRequests[kind].Add(int64(-n))
		for _, acc := range a.accounts {
			if acc != nil {
				acc.longRequests[kind].Add(int64(-n))
			}
		}
	}

	// Every counter is raised before any is checked, so that undo can lower them all.
	full := g.longRequests[kind].Add(int64(n)) > nodeLimit
	var exceeded *account
	share := max(nodeLimit/jobs.CallerShare, 1)
	for _, acc := range a.accounts {
		if acc != nil && acc.longRequests[kind].Add(int64(n)) > share {
			exceeded = acc
		}
	}

	switch {
	case exceeded != nil:
		undo()
		g.refused.count(refusedLongRequests)
		return nil, jobs.Errorf(jobs.CodeLimited, "%s: more than %d %s at once, the limit per caller", exceeded.callerName, share, placeNames[kind]).Retry(BusyRetry)
	case full:
		undo()
		return nil, jobs.Errorf(jobs.CodeBusy, "the node already serves %d %s, which is the limit", nodeLimit, placeNames[kind]).Retry(BusyRetry)
	}
	return undo, nil
}
