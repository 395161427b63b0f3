package ec2_test

import (
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
)

func spotConfig() ec2.Config {
	c := ec2test.Config()
	c.Spot = true
	return c
}

func checkSpotRefusal(w *world, when, want string, s *ec2.Scheduler) {
	w.t.Helper()
	if got := s.Fleet(w.now).SpotRefusal; got != want {
		w.t.Errorf("%s: got the Spot refusal %q, want %q", when, got, want)
	}
}

func TestSpot_denialIsReportedWhileWorkersRunOnDemand(t *testing.T) {
	for code, isDenial := range map[string]bool{
		"UnauthorizedOperation":                             true,
		"AuthFailure.ServiceLinkedRoleCreationNotPermitted": true,
		"MaxSpotInstanceCountExceeded":                      true,
		"InsufficientInstanceCapacity":                      false,
	} {
		t.Run(code, func(t *testing.T) {
			want := ""
			if isDenial {
				want = code
			}
			w := refusing(t, ec2test.Fault{Code: code}, func(c ec2test.Call) bool { return c.Spot })
			s := w.scheduler("a", spotConfig(), ec2.Deps{})
			w.wanted = 2
			w.steps(30*6, s)
			w.live(2, "on demand")
			checkSpotRefusal(w, "after half an hour", want, s)

			peer := w.scheduler("b", spotConfig(), ec2.Deps{})
			jobstest.Check(t, peer.Receive(w.now, s.Share(w.now)))
			w.step(peer)
			checkSpotRefusal(w, "at the peer", want, peer)

			restart := func(cfg ec2.Config) *ec2.Scheduler {
				next := w.scheduler("a", cfg, ec2.Deps{})
				jobstest.Check(t, next.Restore(s.Save()))
				w.step(next)
				return next
			}
			checkSpotRefusal(w, "after a restart", want, restart(spotConfig()))
			checkSpotRefusal(w, "after a restart without --spot", "", restart(ec2test.Config()))

			w.wanted = 0
			w.steps(20*6, s)
			w.live(0, "without jobs")
			checkSpotRefusal(w, "without workers", "", s)
		})
	}
}

func TestSpot_denialEndsWithASpotLaunch(t *testing.T) {
	isDenied := true
	w := refusing(t, *ec2test.Unauthorized(), func(c ec2test.Call) bool { return c.Spot && isDenied })
	s := w.scheduler("a", spotConfig(), ec2.Deps{})
	w.wanted = 1
	w.steps(16*6, s)
	peer := w.scheduler("b", spotConfig(), ec2.Deps{})
	jobstest.Check(t, peer.Receive(w.now, s.Share(w.now)))

	// A replaced node shares nothing about Spot.
	jobstest.Check(t, s.Receive(w.now, w.scheduler("b", spotConfig(), ec2.Deps{}).Share(w.now)))
	checkSpotRefusal(w, "before", "UnauthorizedOperation", s)

	isDenied = false
	w.wanted = 2
	w.steps(6, s)
	w.live(2, "one of them on Spot")
	jobstest.Check(t, s.Receive(w.now, peer.Share(w.now)))
	checkSpotRefusal(w, "at the leader", "", s)

	jobstest.Check(t, peer.Receive(w.now, s.Share(w.now)))
	w.step(peer)
	checkSpotRefusal(w, "at the peer", "", peer)
}
