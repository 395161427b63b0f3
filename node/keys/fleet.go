package keys

import "time"

// Workers started by the pair's scheduler have no operator-issued token. The node that recognizes
// such a worker signs a credential, and both nodes accept the signature.

const (
	// PassTTL is how long a pass is valid: slightly longer than a worker lives.
	PassTTL = 25 * time.Hour

	kindPass kind = "pass"
	// fleetID replaces the token ID in the credentials of fleet workers.
	fleetID = "fleet"
)

// fleetToken is the implicit token of fleet workers, never stored or presented.
var fleetToken = Token{ID: fleetID, Name: fleetID, Role: Worker}

// Pass returns a substitute for a token, with which only the named worker can enrol,
// repeatedly, for PassTTL. ok is false if this node cannot sign or the name is invalid.
func (k *Keys) Pass(worker string) (text string, ok bool) {
	if !goodName(worker) {
		return "", false
	}
	text, _, ok = k.sign(kindPass, fleetToken, worker, PassTTL)
	return text, ok
}

// Admit returns a credential for a fleet worker authenticated by the caller.
func (k *Keys) Admit(worker string) (text string, ends time.Time, ok bool) {
	if !goodName(worker) {
		return "", time.Time{}, false
	}
	return k.sign(kindWorker, fleetToken, worker, WorkerTTL)
}
