package node

import (
	"workmanager/node/fleet"
	"workmanager/node/queue"
)

// Aliases of types moved to other packages.
type (
	// Queue is the result of the deprecated [Node.Queue]. What release 0.15.0 exports through it stays. Later
	// additions are unsupported, and may be removed.
	Queue = queue.Queue

	Fleet = fleet.Config
)

// Kinds of a fleet, the workers that a node launches on demand: none, local processes or EC2 instances.
const (
	FleetNone    = fleet.None
	FleetProcess = fleet.Process
	FleetEC2     = fleet.EC2
)

// Nothing is the value that sets a Fleet's MaxWorkers, LaunchesPerHour or BudgetPerDay to a limit of zero.
const Nothing = fleet.Nothing
