package ec2_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
)

const (
	largeType = "c7a.2xlarge"
	noQuota   = 1000
	// settleTime exceeds the longest cooldown, and the time to try every offer after it.
	settleTime = time.Hour
	// billSlack is how far a node may misjudge the lifetime of an instance.
	billSlack = 2 * time.Minute
)

// refusals are the ways in which EC2 withholds an offer.
var refusals = []ec2test.Fault{
	{Code: "InsufficientInstanceCapacity", Status: 500, Bind: true},
	{Fails: true, Text: "Server.InsufficientInstanceCapacity"},
	*ec2test.Unauthorized(),
}

// TestScheduler_seeded draws a pair's settings and work, and then what goes wrong.
//
// Guarantee: ec2.
func TestScheduler_seeded(t *testing.T) {
	jobstest.SkipIfRace(t)
	for seed := range seeds(t, tier.Repeats(30, 1000)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { newBadDay(t, uint64(seed)).run() })
	}
}

func TestScheduler_seedGivesTheSameDecisionsTwice(t *testing.T) {
	jobstest.SkipIfRace(t)
	first, second := newBadDay(t, 25), newBadDay(t, 25)
	first.run()
	second.run()

	for i := range min(len(first.decisions), len(second.decisions)) {
		if a, b := first.decisions[i], second.decisions[i]; !reflect.DeepEqual(a, b) {
			t.Fatalf("decision %d differs:\n%+v\n%+v", i, a, b)
		}
	}
	if !slices.Equal(first.spent, second.spent) {
		t.Error("the nodes count other costs in the second run")
	}
}

// run goes through four events, and then takes the work away.
func (d *badDay) run() {
	d.checkCalmStart()
	events := []func(){
		d.shortage, d.shortage, d.lowerQuota, d.spotNotice, d.losePeer, d.partition, d.lowerMax,
		d.outage, d.outage, d.absence, d.outsideWork, d.refusedLargeJob,
	}
	for range 4 {
		events[d.rng.IntN(len(events))]()
		d.settle()
		d.checkBill()
	}

	d.wanted, d.programs, d.cfg.Min = 0, nil, 0
	d.restart()
	d.await(20*time.Minute, "no instance is left", func() bool { return len(d.cloud.Alive()) == 0 })
}

// badDay is a world with a pair of schedulers, and the truth about what EC2 can supply.
type badDay struct {
	*world
	cfg     ec2.Config
	nodes   [2]*ec2.Scheduler
	members [2][]string // the live nodes, as each sees them; nil if the node is down
	needs   jobs.Needs  // of the program jobs
	refused map[ec2.Offer]*ec2test.Fault
	vcpus   int       // the quota of each market
	isCalm  bool      // EC2 has refused nothing yet
	splitAt time.Time // when a node last lacked the other's launches
	overAt  time.Time // when the cloud's bill reached the budget

	failure    *ec2test.Fault          // the answer to every call during an outage
	troubledAt map[ec2.Offer]time.Time // when an offer last failed or was interrupted
	hadQuota   bool

	decisions []ec2.Entry // of both nodes
	spent     []float64   // Fleet.Spent at each exchange
}

func newBadDay(t *testing.T, seed uint64) *badDay {
	d := &badDay{cfg: ec2test.Config(), vcpus: noQuota, isCalm: true, troubledAt: map[ec2.Offer]time.Time{}}
	d.world = newWorld(t, seed, ec2test.Options{
		Boot: 20 * time.Second, Lag: 30 * time.Second, DeadInstance: seed%2 == 0, Fault: d.fault, OnLaunch: d.checkLaunch,
		Zones: map[string]string{"a": "a", "b": "b", "c": "c"},
	})
	d.deaf = 0.1

	c := &d.cfg
	c.Types = []string{"c7a.large", "c7i.large", largeType}
	d.rng.Shuffle(3, func(i, j int) { c.Types[i], c.Types[j] = c.Types[j], c.Types[i] })
	c.Types = c.Types[:1+d.rng.IntN(3)]
	c.Subnets = []ec2.Subnet{{ID: "a", Zone: "a"}, {ID: "b", Zone: "b"}, {ID: "c", Zone: "c"}}[:1+d.rng.IntN(3)]
	c.Shapes = ec2.Shapes{"c7a.large": {Cores: 2}, "c7i.large": {Cores: 2}, largeType: {Cores: 8}}
	c.Prices[largeType] = 0.4
	c.Runs = registry.RunsBoth
	c.Spot = d.rng.IntN(2) == 0
	c.Max = 1 + d.rng.IntN(5)
	c.LaunchesPerHour *= d.rng.IntN(2) // 0 is the default limit
	c.Min = d.rng.IntN(2) * d.rng.IntN(c.Max+1)
	if d.rng.IntN(4) == 0 {
		c.BudgetPerDay = 0.1 + 0.1*float64(c.Max)*d.rng.Float64()
	}

	switch work := d.rng.IntN(4); {
	case work == 0:
		d.programs = []registry.ProgramBacklog{d.handlerJobs("mail"), d.handlerJobs("thumbnail")}
	case work == 1 && slices.Contains(c.Types, largeType):
		d.needs.Cores = 8
		d.programs = []registry.ProgramBacklog{{Kind: "render", Run: time.Hour, Queued: []registry.QueuedJobs{{Needs: d.needs, Count: 1}}}}
	default:
		d.wanted = 1 + d.rng.IntN(6)
	}
	t.Logf("%+v; hash jobs for %d workers, %d programs", *c, d.wanted, len(d.programs))
	d.restart()
	return d
}

// handlerJobs returns a handler program whose jobs take three quarters of its slots on one worker.
func (d *badDay) handlerJobs(name string) registry.ProgramBacklog {
	p := &registry.Program{ID: jobs.ID{name[0]}, Name: name, Version: "1", Serves: []string{name}, Slots: 4}
	return registry.ProgramBacklog{Kind: name, Handler: p, Run: time.Hour, Queued: []registry.QueuedJobs{{Count: 3}}}
}

// restart starts both nodes with the current settings.
func (d *badDay) restart() {
	d.restartNode(0)
	d.restartNode(1)
	d.connect()
}

func (d *badDay) restartNode(i int) {
	name := []string{"a", "b"}[i]
	deps := member(name, &d.members[i])
	deps.OnDecision = func(e ec2.Entry) { d.decisions = append(d.decisions, e) }
	deps.SpotPrices = func(context.Context) (map[ec2.Offer]float64, error) {
		prices := map[ec2.Offer]float64{}
		for _, o := range d.offers() {
			prices[o] = d.cfg.Prices[o.Type] / 2
		}
		return prices, nil
	}
	s := d.scheduler(name, d.cfg, deps)
	if d.nodes[i] != nil {
		jobstest.Check(d.t, s.Restore(d.nodes[i].Save()))
		d.splitAt, d.overAt = d.now, time.Time{}
	}
	d.nodes[i] = s
}

func (d *badDay) connect() { d.members = [2][]string{{"a", "b"}, {"a", "b"}} }

func (d *badDay) offers() (all []ec2.Offer) {
	for _, name := range d.cfg.Types {
		for _, s := range d.cfg.Subnets {
			for _, spot := range slices.Compact([]bool{false, d.cfg.Spot}) {
				all = append(all, ec2.Offer{Type: name, Subnet: s.ID, Zone: s.Zone, Spot: spot})
			}
		}
	}
	return all
}

func (d *badDay) fault(c ec2test.Call) *ec2test.Fault {
	if c.Action != "RunInstances" {
		return d.failure
	}
	if d.failure != nil {
		for _, o := range d.offers() {
			d.troubledAt[o] = d.now
		}
		return d.failure
	}
	offer := ec2.Offer{Type: c.Type, Subnet: c.Subnet, Zone: c.Subnet, Spot: c.Spot}
	if f := d.refused[offer]; f != nil {
		d.troubledAt[offer] = d.now
		return f
	}
	if d.rng.IntN(4) == 0 {
		return &ec2test.Fault{LoseReply: true}
	}
	return nil
}

func (d *badDay) checkLaunch(i ec2test.Instance, alive []ec2test.Instance) {
	limit := d.cfg.Max
	if d.now.Sub(d.splitAt) < time.Minute {
		limit *= 2
	}
	if len(alive) > limit {
		d.t.Errorf("%v: a launch makes %d instances, want at most %d", d.now, len(alive), limit)
	}
	slot, _ := strconv.Atoi(i.Tags["workmanager:slot"])
	if slot >= d.cfg.Max && !d.hadQuota {
		d.checkStandIn(offerOf(i))
	}
	if d.isCalm && d.needs.Cores == 0 && slot >= d.cfg.Max {
		d.t.Errorf("slot %d is used without a refusal", slot)
	}
}

// tick lets ten seconds pass, and checks the budget.
func (d *badDay) tick() {
	d.turn()
	for i, s := range d.nodes {
		if d.members[i] == nil {
			continue
		}
		for _, instance := range d.cloud.Alive() {
			s.ReportHandlers(instance.ID, nil)
		}
		if err := s.Step(d.t.Context(), d.now); d.failure == nil {
			jobstest.Check(d.t, err)
		}
		if len(d.members[i]) == 1 {
			d.splitAt = d.now
		}
	}
	if d.cfg.BudgetPerDay > 0 && d.overAt.IsZero() && d.bill(d.cfg, -billSlack/4) >= d.cfg.BudgetPerDay {
		d.overAt = d.now
	}
	if len(d.members[0]) == 2 && d.now.Second() == 0 { // not at every tick, since compressing is slow
		d.exchange()
	}

	if n := len(d.cloud.Alive()); n > 0 && !d.overAt.IsZero() && d.now.Sub(d.overAt) > 4*time.Minute {
		d.fail("%d instances run 4 minutes after the budget was spent", n)
	}
}

func (d *badDay) exchange() {
	for i, s := range d.nodes {
		jobstest.Check(d.t, d.nodes[1-i].Receive(d.now, s.Share(d.now)))
		d.spent = append(d.spent, s.Fleet(d.now).Spent)
	}
}

func (d *badDay) pass(duration time.Duration) {
	for end := d.now.Add(duration); d.now.Before(end); {
		d.tick()
	}
}

func (d *badDay) await(limit time.Duration, what string, isDone func() bool) {
	for end := d.now.Add(limit); !isDone(); d.tick() {
		if !d.now.Before(end) {
			d.fail("not within %v: %s", limit, what)
		}
	}
}

func (d *badDay) fail(format string, args ...any) {
	for _, e := range d.nodes[0].Decisions(6) {
		d.t.Logf("%s: %s => %q", e.At.Format(time.TimeOnly), e.Why, e.Outcome)
	}
	d.t.Fatalf(format, args...)
}

// isOutOfMoney reports whether the budget may prevent a launch of the dearest type.
func (d *badDay) isOutOfMoney() bool {
	return d.cfg.BudgetPerDay > 0 && d.bill(d.cfg, billSlack) > d.cfg.BudgetPerDay-0.05
}

func (d *badDay) fits(name string) bool { return d.cfg.Shapes[name].Cores >= d.needs.Cores }

func (d *badDay) hasWorker() bool {
	return slices.ContainsFunc(d.cloud.Alive(), func(i ec2test.Instance) bool { return d.fits(i.Type) })
}

// canSupply reports whether EC2 would launch another instance that fits the jobs.
func (d *badDay) canSupply() bool {
	used := map[bool]int{}
	for _, i := range d.cloud.Alive() {
		used[i.Spot] += ec2.StandardVCPUs(i.Type)
	}
	return slices.ContainsFunc(d.offers(), func(o ec2.Offer) bool {
		return d.refused[o] == nil && d.fits(o.Type) && used[o.Spot]+ec2.StandardVCPUs(o.Type) <= d.vcpus
	})
}

func (d *badDay) wantedWorkers() int { return max(d.wanted, d.cfg.Min, 1) }

// settle waits until the fleet is as large as it can be. If the jobs then have no worker, both nodes must say why.
func (d *badDay) settle() {
	d.pass(2 * time.Minute)
	d.await(settleTime, "the fleet has what EC2 can supply", func() bool {
		isFull := d.hasWorker() && len(d.cloud.Alive()) >= min(d.wantedWorkers(), d.cfg.Max)
		return isFull || !d.canSupply() || d.isAtLimit()
	})
	d.await(7*time.Minute, "the excess is drained", func() bool { return len(d.cloud.Alive()) <= d.cfg.Max })
	d.await(6*time.Minute, "both nodes give EC2's reason", func() bool {
		hasReason := d.nodes[0].Stall(d.now).Refusal != "" && d.nodes[1].Stall(d.now).Refusal != ""
		hasOtherWarning := strings.Contains(d.nodes[1].Fleet(d.now).Paused, "never registered") // after endInstances
		return hasReason || hasOtherWarning || d.hasWorker() || d.isAtLimit()
	})
}

func (d *badDay) checkCalmStart() {
	d.settle()
	d.pass(2 * time.Minute)
	d.isCalm = false
	if d.isOutOfMoney() {
		return
	}
	if got, want := len(d.cloud.All()), min(d.wantedWorkers(), d.cfg.Max); got != want {
		d.fail("%d launches, want %d", got, want)
	}
	if got := d.nodes[1].Fleet(d.now).Want; got != d.wantedWorkers() {
		d.fail("%d workers are wanted, want %d", got, d.wantedWorkers())
	}
}

func (d *badDay) endInstances() {
	for _, i := range d.cloud.Alive() {
		d.troubledAt[offerOf(i)] = d.now
		d.cloud.Reclaim(i.ID)
	}
}

// refuseOffers makes EC2 refuse all but a few offers, which may be none.
func (d *badDay) refuseOffers(fault *ec2test.Fault) {
	d.refused = map[ec2.Offer]*ec2test.Fault{}
	offers := d.offers()
	for _, o := range offers {
		d.refused[o] = fault
	}
	for range d.rng.IntN(4) {
		delete(d.refused, offers[d.rng.IntN(len(offers))])
	}
}

func (d *badDay) shortage() {
	fault := &refusals[d.rng.IntN(len(refusals))]
	d.refuseOffers(fault)
	d.t.Logf("%v: %s%s for %d offers", d.now, fault.Code, fault.Text, len(d.refused))
	d.endInstances()
}

func (d *badDay) lowerQuota() {
	d.vcpus = []int{0, 5, 12, noQuota}[d.rng.IntN(4)]
	d.t.Logf("%v: a quota of %d", d.now, d.vcpus)
	d.hadQuota = true
	d.cloud.SetVCPUQuotas(d.vcpus, d.vcpus)
	d.endInstances()
}

// spotNotice gives either node a worker's notice. If there is room, a replacement must be launched meanwhile.
func (d *badDay) spotNotice() {
	d.pass(3 * time.Minute)
	alive := d.cloud.Alive()
	if len(alive) == 0 || !alive[0].Spot {
		return
	}
	id := alive[0].ID
	d.troubledAt[offerOf(alive[0])] = d.now
	d.t.Logf("%v: a notice for %s", d.now, id)
	d.tick()
	d.guests[id].hasNotice = true
	d.nodes[d.rng.IntN(2)].ReportSpotNotice(id)
	d.exchange()

	launches := len(d.cloud.All())
	d.pass(time.Minute)
	hasRoom := len(alive) == d.wantedWorkers() && len(alive) < d.cfg.Max && !d.isAtLimit()
	if hasRoom && d.refused == nil && d.vcpus == noQuota && len(d.cloud.All()) == launches {
		d.fail("no replacement within a minute of a notice")
	}
	d.cloud.Reclaim(id)
}

func (d *badDay) losePeer() {
	d.members = [][2][]string{{{"a"}, nil}, {nil, {"b"}}}[d.rng.IntN(2)]
	d.t.Logf("%v: only %v is up", d.now, d.members)
	d.pass(30 * time.Minute)
	d.connect()
}

// partition has both nodes lead during a shortage that keeps moving.
func (d *badDay) partition() {
	d.t.Logf("%v: two leaders", d.now)
	d.members = [2][]string{{"a"}, {"b"}}
	d.pass(time.Minute)
	d.endInstances()
	for range 30 {
		d.refuseOffers(&refusals[0])
		d.tick()
	}
	d.connect()
}

func (d *badDay) lowerMax() {
	d.cfg.Max = (d.cfg.Max + 1) / 2
	d.cfg.Min = min(d.cfg.Min, d.cfg.Max)
	d.t.Logf("%v: a maximum of %d", d.now, d.cfg.Max)
	d.restart()
}

// outage fails every call for a while, and measures the time from EC2's recovery to a worker.
func (d *badDay) outage() {
	d.failure = []*ec2test.Fault{
		{Code: "Unavailable", Status: 503}, {Code: "RequestLimitExceeded", Status: 503}, ec2test.Unauthorized(),
	}[d.rng.IntN(3)]
	d.t.Logf("%v: %s for every call", d.now, d.failure.Code)
	d.pass(time.Minute)
	if d.rng.IntN(2) == 0 {
		d.endInstances()
	}
	d.pass(time.Duration(5+d.rng.IntN(30)) * time.Minute)
	d.failure = nil

	if d.refused == nil && !d.hadQuota {
		d.await(6*time.Minute, "a worker after the outage", func() bool { return d.hasWorker() || d.isAtLimit() })
	}
}

// absence ends the instances while the leader is down. It may return with an empty disk.
func (d *badDay) absence() {
	d.t.Logf("%v: the leader is absent", d.now)
	d.members = [2][]string{nil, {"b"}}
	d.pass(2 * time.Minute)
	d.endInstances()
	d.pass(30 * time.Minute)
	if d.rng.IntN(2) == 0 {
		d.nodes[0] = nil
	}
	d.restartNode(0)
	d.connect()
	d.exchange()
}

// outsideWork moves all hash jobs to workers outside the fleet.
func (d *badDay) outsideWork() {
	if d.wanted == 0 || d.cfg.Min > 0 {
		return
	}
	d.t.Logf("%v: other workers hold the jobs", d.now)
	wanted := d.wanted
	d.wanted, d.outside = 0, 16*wanted
	d.tick()
	d.exchange()
	before := len(d.cloud.All())
	d.pass(10 * time.Minute)
	if n := len(d.cloud.All()) - before; n > 0 {
		d.fail("%d launches in vain", n)
	}
	d.wanted, d.outside = wanted, 0
}

// refusedLargeJob gives a busy fleet a job for a type that no zone has.
func (d *badDay) refusedLargeJob() {
	if d.wanted < d.cfg.Max || d.refused != nil || d.hadQuota || !slices.Contains(d.cfg.Types, largeType) {
		return
	}
	d.t.Logf("%v: a job for a refused type", d.now)
	d.refused = map[ec2.Offer]*ec2test.Fault{}
	for _, o := range d.offers() {
		if o.Type == largeType {
			d.refused[o] = &refusals[0]
		}
	}

	countEnded := func() int { return len(d.cloud.All()) - len(d.cloud.Alive()) }
	before := countEnded()
	d.programs = largeJob()
	d.pass(25 * time.Minute)
	if n := countEnded() - before; n > 1 && !d.isOutOfMoney() {
		d.fail("%d busy workers were drained, want at most 1", n)
	}
	d.programs = nil
}

func offerOf(i ec2test.Instance) ec2.Offer {
	return ec2.Offer{Type: i.Type, Subnet: i.Subnet, Zone: i.Zone, Spot: i.Spot}
}

// checkStandIn requires that every offer that is preferred to got has failed recently.
func (d *badDay) checkStandIn(got ec2.Offer) {
	for _, o := range d.offers() {
		isPreferred := o.Spot
		if o.Spot == got.Spot {
			isPreferred = slices.Index(d.cfg.Types, o.Type) < slices.Index(d.cfg.Types, got.Type)
		}
		if isPreferred && d.fits(o.Type) && d.now.Sub(d.troubledAt[o]) > settleTime {
			d.t.Errorf("%v: %s stands in, although %s was not tried", d.now, got, o)
		}
	}
}

// checkBill compares each node's spending with the cloud's bill.
func (d *badDay) checkBill() {
	least, most := d.bill(d.cfg, -billSlack), d.bill(d.cfg, billSlack)
	for i, s := range d.nodes {
		if got := s.Fleet(d.now).Spent; got < least || got > most {
			d.fail("node %d counts $%.3f, want $%.3f to $%.3f", i, got, least, most)
		}
	}
}

// isAtLimit reports whether the cloud's records justify that the budget or the hourly limit prevents a launch.
func (d *badDay) isAtLimit() bool {
	launches := 0
	for _, i := range d.cloud.All() {
		if d.now.Sub(i.LaunchedAt) < time.Hour+2*time.Minute && i.Reason != refusals[1].Text {
			launches++
		}
	}
	return launches >= d.cfg.HourLimit() || d.isOutOfMoney()
}
