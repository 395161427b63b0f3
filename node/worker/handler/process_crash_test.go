package handler

import (
	"testing"

	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
)

func TestFinishCalls_jobsOfASharedProcessGetOneCrashThatCountsThem(t *testing.T) {
	p := slowToDie(t)
	var calls []*call
	for range 3 {
		c := p.register(&Job{Log: new(command.Tail)}, nil)
		c.offset = 0
		calls = append(calls, c)
	}

	p.err, p.crash = errExited, &exec.Crash{Jobs: 1}
	p.finishCalls(1)
	for _, c := range calls {
		if c.crash != p.crash || c.crash.Jobs != 3 {
			t.Errorf("got %+v, want the process's crash, with 3 jobs", c.crash)
		}
	}
}
