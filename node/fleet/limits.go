package fleet

import "workmanager/ec2"

// limitHelp says of each limit what it is, and what an operator can do.
var limitHelp = map[ec2.Limit]struct{ is, do string }{
	ec2.HeldMax:          {"its maximum", "Raise --max-workers at both nodes, or see under Machines why the present workers are idle."},
	ec2.HeldQuota:        {"the quota of the account", "It tries again by itself; ask AWS for a higher quota to have more."},
	ec2.HeldHour:         {"its launches of the last hour", "Wait, or raise --max-launches-per-hour at both nodes."},
	ec2.HeldBudget:       {"the day's budget", "It goes on at 00:00 UTC; raise --budget-per-day at both nodes to go on now."},
	ec2.HeldPrice:        {"a price that is not known", "Give both nodes --prices TYPE=DOLLARS, or no --budget-per-day."},
	ec2.HeldOperator:     {"an operator", "Resume launches under Machines, or by: workmanager fleet resume."},
	ec2.HeldRefused:      {"launches that were refused", "It tries again by itself; 'workmanager doctor' checks what the nodes may do."},
	ec2.HeldUnregistered: {"launches that never registered", "Look at the console output of such an instance: it must reach a node's port and get this program from it."},
	ec2.HeldUnhealthy:    {"workers that were quarantined", "'workmanager quarantine ls' says why; one at a time is tried. Look at its instance type, or at the version of the nodes and workers."},
	ec2.HeldSlots:        {"instance types that have run out", "It tries again by itself; another of --types or --subnets gives it more to choose from."},
}

// Limit describes the limit of a decision, by its name, and what to do; "" if there is
// none.
func Limit(held string) (by, do string) {
	l := limitHelp[ec2.Limit(held)]
	return l.is, l.do
}
