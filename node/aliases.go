package node

import (
	"workmanager/node/fleet"
	"workmanager/node/queue"
)

// Aliases of types that have moved to packages of their own.
type (
	// Queue is the store, the leases and the peer as one queue.
	Queue = queue.Queue
	// Fleet configures the workers that the node starts on demand.
	Fleet = fleet.Config
)

// Kinds of a fleet.
const (
	FleetNone    = fleet.None
	FleetProcess = fleet.Process
	FleetEC2     = fleet.EC2
)

// Nothing is the value of MaxWorkers, LaunchesPerHour and BudgetPerDay that sets the limit to zero.
const Nothing = fleet.Nothing
