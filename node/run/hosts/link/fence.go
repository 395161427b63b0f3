package link

import (
	"bytes"

	"workmanager/jobs/command"
)

// This file bounds how long programs outlive their link.

// watchLink renews the supervisor while the near end is heard. So the programs also end if this process freezes.
func (s *server) watchLink() {
	s.executor.Renew()
	go s.conn.everyTick(func() {
		if s.conn.idleTicks.Load() <= 1 {
			s.executor.Renew()
		}
	})
}

// HasStopped reports whether the host has confirmed that its programs are dead. A silent host cannot.
func (h *Host) HasStopped() bool {
	return h.shell != nil && bytes.Contains(h.shell.stderr(), []byte(command.StoppedLine))
}
