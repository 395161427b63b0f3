package link

import (
	"bytes"

	"workmanager/jobs/command"
)

// This file bounds how long programs outlive their link.

// watchLink renews the deadline of the programs' supervisor process while data arrives from the run. The supervisor
// therefore ends the programs even if this process freezes.
func (s *server) watchLink() {
	s.executor.Renew()
	go s.conn.everyTick(func() {
		if s.conn.idleTicks.Load() <= 1 {
			s.executor.Renew()
		}
	})
}

// HasStopped reports whether the host has confirmed that its programs are dead. An unresponsive host cannot.
func (h *Host) HasStopped() bool {
	return h.shell != nil && bytes.Contains(h.shell.stderr(), []byte(command.StoppedLine))
}
