package fleet

import "workmanager/ec2"

// limitHelp has a description and a remedy for each limit that can keep the nodes from launching workers.
var limitHelp = map[ec2.Limit]struct{ description, remedy string }{
	ec2.HeldMax:          {"the fleet's maximum size", "Raise --max-workers at both nodes, or see under Machines why the current workers are idle."},
	ec2.HeldQuota:        {"the account's quota", "The fleet retries automatically; ask AWS for a higher quota to get more workers."},
	ec2.HeldHour:         {"the hourly launch limit", "Wait, or raise --max-launches-per-hour at both nodes."},
	ec2.HeldBudget:       {"the day's budget", "Launches resume at 00:00 UTC; raise --budget-per-day at both nodes to resume now."},
	ec2.HeldPrice:        {"an unknown price", "Set --prices TYPE=DOLLARS at both nodes, or remove --budget-per-day."},
	ec2.HeldOperator:     {"an operator", "Resume launches under Machines, or with: workmanager fleet resume."},
	ec2.HeldRefused:      {"launches that were refused", "The fleet retries automatically; 'workmanager fleet explain' shows EC2's errors."},
	ec2.HeldUnregistered: {"launches that never registered", "Check the console output of such an instance: it must reach a node's port to download the binary."},
	ec2.HeldUnhealthy:    {"workers that were quarantined", "'workmanager quarantine ls' shows why; instances are launched one at a time. Check the instance type, and the versions of nodes and workers."},
	ec2.HeldSlots:        {"instance types that have run out", "The fleet retries automatically; add to --types or --subnets for more choice."},
}

// Limit returns the description and remedy of the named limit, or "" if there is no such limit.
func Limit(held string) (description, remedy string) {
	l := limitHelp[ec2.Limit(held)]
	return l.description, l.remedy
}
