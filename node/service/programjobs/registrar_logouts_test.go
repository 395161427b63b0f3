package programjobs_test

import (
	"strconv"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/service/programjobs"
)

func TestAddLogout_displacesOnlyTheOldestOfItsOwnToken(t *testing.T) {
	const maxLogouts = 200
	f := start(t)
	logOut := func(session, token string) {
		f.pass(time.Second)
		jobstest.Check(t, f.AddLogout(t.Context(), programjobs.Logout{Session: session, Token: token, Ends: f.clock().Add(time.Hour)}))
	}
	jobstest.Must(f.SetLimit(t.Context(), jobs.KindLimit{Kind: "logout", Concurrency: 1}))

	logOut("operator", "t1")
	for i := range maxLogouts + 2 {
		logOut(strconv.Itoa(i), "t2")
	}
	for session, want := range map[string]bool{"operator": true, "0": false, "1": false, "2": true, "201": true} {
		if got := jobstest.Must(f.IsLoggedOut(t.Context(), session)); got != want {
			t.Errorf("session %s is logged out: %t", session, got)
		}
	}
	if got := f.store.JobTable.OpenJobs(); got != maxLogouts+2 {
		t.Errorf("got %d open rows, want %d", got, maxLogouts+2)
	}

	f.pass(time.Hour)
	logOut("later", "t3")
	if got := f.store.JobTable.OpenJobs(); got != 2 {
		t.Errorf("an hour later: got %d open rows, want the limit and a logout", got)
	}
	if limits := jobstest.Must(f.store.Registry.LimitSettings(t.Context())); len(limits) != 1 || limits[0].Concurrency != 1 {
		t.Errorf("got the limits %+v", limits)
	}
}

func TestAddLogout_isStoredWhileTheQueueIsFull(t *testing.T) {
	f := start(t)
	f.limits = jobs.DefaultLimits()
	f.limits.OpenJobs = 1
	f.restartAfter(0)
	f.submit(1, "", "mail")

	jobstest.Check(t, f.AddLogout(t.Context(), programjobs.Logout{Session: "s", Token: "t", Ends: f.clock().Add(time.Hour)}))
	if !jobstest.Must(f.IsLoggedOut(t.Context(), "s")) {
		t.Error("the session is not logged out")
	}
}
