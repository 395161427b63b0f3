package runner_test

import (
	"testing"

	. "workmanager/node/runner"
	"workmanager/node/runner/input"
)

// Guarantee: run.
func TestRun_sharedResultFailsUntilItIsNotDeclared(t *testing.T) {
	m := newTestbed(t)
	for _, pattern := range []string{"res/log", "res"} {
		for name, inputs := range map[string]func() input.Source{
			"files":  func() input.Source { return abc[:2] },
			"stream": func() input.Source { return lines("1", "2") },
		} {
			m.test(t, pattern+" from "+name, func(t *testing.T) {
				command := sh("mkdir -p res; echo {} >>res/log")
				for range 3 {
					sum, err := Run(t.Context(), m.configure(Config{Inputs: inputs(), Return: []string{pattern}, Retries: 2}, command...))
					if err != nil || sum.Failed == 0 {
						t.Fatalf("got %+v and %v, want a failure", sum, err)
					}
					m.expect(t, "", "res/log is the result of another job too", "!retry")
				}
				if sum := m.run(t, 0, Config{Inputs: inputs()}, command...); sum.Before != 1 {
					t.Errorf("got %+v, want the first job to be reused", sum)
				}
			})
		}
	}
}

func TestRun_concurrentJobsWithOneResultFail(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		const script = `cp {} one; : >{}.done; until test -e a.done -a -e b.done -a -e c.done; do sleep 0.01; done`
		m.run(t, 2, Config{Inputs: abc, Return: []string{"one"}, Jobs: 3}, sh(script)...)
	})
}

func TestRun_resultOfAnEarlierRunIsNoCollision(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "the jobs' numbers shift", func(t *testing.T) {
		for _, inputs := range []input.Files{{"b", "c"}, abc} {
			m.run(t, 0, Config{Inputs: inputs, Return: []string{"out{#}"}}, "cp", "{}", "out{#}")
		}
		expectFile(t, "out2", "b\n")
	})
}
