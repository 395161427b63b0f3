package node

import (
	"context"
	"time"

	"workmanager/node/service/programjobs"
)

// Sessions of the dashboard are signed rather than stored, so only their logouts are stored and replicated.

// logoutTimeout bounds the wait for the disk and the peer, so that the browser gets the response that deletes its cookie.
const logoutTimeout = 3 * time.Second

// Logout ends a session in memory, and then stores that for the peer and for a restart. See auth.Keeper.
func (g guardedKeys) Logout(text string) {
	s, ok := g.DescribeSession(text)
	if !ok {
		return
	}
	g.Keys.Logout(text)

	if err := g.n.storeLogout(programjobs.Logout{Session: s.ID, Token: s.Token, Ends: s.Ends}); err != nil {
		g.n.log.Warn("cannot store a logout; a copy of its cookie may work at the peer, or after a restart", "err", err)
	}
}

// storeLogout continues even if the browser disconnects. No context ends a write to a stalled disk, so it then leaves that
// write behind. There is at most one, since AddLogout begins no other meanwhile.
func (n *Node) storeLogout(l programjobs.Logout) error {
	ctx, cancel := context.WithTimeout(context.Background(), logoutTimeout)
	defer cancel()

	write := start("the logout", func() error { return n.tasks.Registrar.AddLogout(ctx, l) })
	if !write.wait(logoutTimeout) {
		return context.DeadlineExceeded
	}
	return write.err()
}

// Session also refuses a session whose logout is stored, and any session while the logouts cannot be read. See auth.Keeper.
func (g guardedKeys) Session(text string) (role, name string, ok bool) {
	s, ok := g.DescribeSession(text)
	if !ok {
		return "", "", false
	}
	if isLoggedOut, err := g.n.tasks.Registrar.IsLoggedOut(context.Background(), s.ID); isLoggedOut || err != nil {
		return "", "", false
	}
	return g.Keys.Session(text)
}
