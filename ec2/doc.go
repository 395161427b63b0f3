// Package ec2 sizes a fleet of workers by the work in the queue.
//
// [Plan] is the policy: a pure function of the backlog, the machines, the prices and the time, used
// unchanged in tests and simulation. On the leading node of the pair, a [Scheduler] calls Plan every
// ten seconds and acts. A [Cloud] runs the machines: package awscloud on EC2 instances, package
// process as processes of a node.
//
// # Slots and tokens
//
// A fleet of at most n workers has n slots. The parameters of a launch follow from the slot alone, and
// the client token from the slot and a generation. EC2 returns the same instance for a token, however
// often and by whichever node requested. The generation rises only after the instance has ended, or if
// a failed launch has bound the token to other parameters. So a slot has at most one live instance,
// even if both nodes lead.
//
// A shortage affects only its own offers: a type in a zone, a quota of the account, or a
// disrupted zone. Other slots are filled meanwhile.
//
// # Rejected alternatives
//
//   - One worker per N queued jobs, like queue-length autoscalers: a count does not
//     show how long jobs take. Over seven simulated workloads,
//     cost times latency is 2.3 to 10 times the ideal, and 1.16 times with Plan
//     ('workmanager simulate fleet --others').
//   - A lock that elects one leader: tokens are needed anyway, since lists of instances
//     lag behind, and they suffice. In 1,000 simulated runs with two leaders no slot had
//     two live instances. With random tokens there were 18 instances too many where 4
//     were wanted (TestScheduler_control).
//   - One idle timeout for all workers: with 90 s, about the cost of a boot, a burst of
//     100,000 short jobs costs $0.66. It costs $0.49 if workers beyond those needed end
//     after 15 s.
//   - A worker that is always ready: it saves a boot of about a minute, and costs $2.46 a
//     day. --min-workers provides this as an option.
package ec2
