package keys

import (
	"cmp"
	"strings"
	"time"

	"workmanager/jobs"
)

// Workers started by the pair's scheduler have no operator-issued token. The node that recognizes
// such a worker signs a credential, and both nodes accept the signature.

const (
	// PassTTL is how long an enrolment pass (see Keys.Pass) is valid: slightly longer than a worker's lifetime.
	PassTTL = 25 * time.Hour

	// kindPass is the kind of an enrolment pass, and kindHandler that of a credential from Keys.Delegate.
	kindPass    kind = "pass"
	kindHandler kind = "handler"
	// fleetID replaces the token ID in the credentials of fleet workers.
	fleetID = "fleet"
)

// fleetToken is the implicit token of fleet workers, never stored or presented.
var fleetToken = Token{ID: fleetID, Name: fleetID, Role: Worker}

// Pass returns an enrolment pass, which a fleet worker uses in place of a token. Only the named worker can enrol
// with it, any number of times within PassTTL. ok is false if this node cannot sign or the name is invalid.
func (k *Keys) Pass(worker string) (text string, ok bool) {
	if !isValidName(worker) {
		return "", false
	}
	text, _, ok = k.sign(kindPass, fleetToken, worker, PassTTL)
	return text, ok
}

// Admit returns a credential for a fleet worker. The caller must have authenticated the worker.
func (k *Keys) Admit(worker string) (text string, ends time.Time, ok bool) {
	if !isValidName(worker) {
		return "", time.Time{}, false
	}
	return k.sign(kindWorker, fleetToken, worker, WorkerTTL)
}

// FleetWorker returns the name of the fleet's worker to which Admit, EnrolInstance or Delegate has issued a
// credential, or "" for any other text.
func (k *Keys) FleetWorker(text string) string {
	c, ok := k.verify(text)
	isAdmitted := c.Kind == kindWorker && c.Token == fleetID
	isOfFleet := isAdmitted || c.Kind == kindInstance || c.Kind == kindHandler
	if ok && isOfFleet {
		return c.Name
	}
	return ""
}

// Delegate returns a credential with which the handlers on a fleet worker act as a client. It is valid for
// PassTTL, unless the client's token, whose ID is returned as tokenID, expires or is revoked first.
// ok is false if the client has no valid token.
func (k *Keys) Delegate(client, worker string) (text, tokenID string, ends time.Time, ok bool) {
	t, ok := k.clientToken(client)
	if !ok || !isValidName(worker) {
		return "", "", time.Time{}, false
	}
	text, ends, ok = k.sign(kindHandler, t, worker, PassTTL)
	return text, t.ID, ends, ok
}

// HasClient reports whether a client has a valid token. k may be nil.
func (k *Keys) HasClient(name string) bool {
	if k == nil {
		return false
	}
	_, ok := k.clientToken(name)
	return ok
}

// IsRevoked reports whether tokens are required and a client has none, not even an expired one. k may be nil.
func (k *Keys) IsRevoked(client string) bool {
	if k == nil || !k.Tokens() {
		return false
	}
	for _, t := range *k.tokens.Load() {
		if t.Role == Client && t.Name == client {
			return false
		}
	}
	return true
}

// clientToken returns the client's valid token that expires last, and among those the newest, so that
// handlers move to a new token before the old one is revoked. Nodes with the same tokens choose the same one.
func (k *Keys) clientToken(name string) (best Token, ok bool) {
	all := k.tokens.Load()
	if all == nil {
		return Token{}, false
	}
	now := k.now()
	for _, t := range *all {
		if t.Role != Client || t.Name != name || t.isExpired(now) {
			continue
		}
		if !ok || cmp.Or(compareExpiry(&t, &best), t.CreatedAt.Compare(best.CreatedAt), strings.Compare(t.ID, best.ID)) > 0 {
			best, ok = t, true
		}
	}
	return best, ok
}

func compareExpiry(a, b *Token) int {
	if a.ExpiresAt == nil || b.ExpiresAt == nil {
		return jobs.CompareBool(a.ExpiresAt == nil, b.ExpiresAt == nil)
	}
	return a.ExpiresAt.Compare(*b.ExpiresAt)
}
