package link

import (
	"testing"
	"time"
)

func TestGroupState_followsTheSessionsOfASource(t *testing.T) {
	type session struct{ wasConnected, isFinal bool }
	failed, dropped, refused := session{}, session{wasConnected: true}, session{isFinal: true}
	for _, test := range []struct {
		name                 string
		sessions             []session
		sinceLastUp          time.Duration
		isExpected, isFailed bool
	}{
		{name: "first attempt", isExpected: true},
		{name: "never reached", sessions: []session{failed, failed}, isFailed: true},
		{name: "reconnecting", sessions: []session{failed, dropped}, sinceLastUp: time.Hour},
		{name: "short outage", sessions: []session{dropped, failed, failed}},
		{name: "long outage", sessions: []session{dropped, failed}, sinceLastUp: outageTimeout, isFailed: true},
		{name: "permanent error", sessions: []session{dropped, refused}, isFailed: true},
	} {
		g := NewGroup(Config{Hosts: []Spec{{Name: "h"}}})
		g.lastUp = time.Now().Add(-test.sinceLastUp)
		for _, s := range test.sessions {
			g.sources[0].state = g.sources[0].state.afterSession(s.wasConnected, s.isFinal)
		}
		if got := g.State(); got.IsExpected != test.isExpected || (got.Err != nil) != test.isFailed {
			t.Errorf("%s: got %+v", test.name, got)
		}
	}
}
