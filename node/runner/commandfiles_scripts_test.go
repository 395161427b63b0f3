package runner_test

import (
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	. "workmanager/node/runner"
)

func TestRun_wildcardAfterCommentIsWatched(t *testing.T) {
	m := newTestbed(t)
	for name, cfg := range map[string]Config{"key": {Key: "k"}, "update": {Update: true}} {
		m.test(t, name, func(t *testing.T) {
			cfg.Out = "{}.out"
			for _, reads := range []string{"1", "22"} {
				cfg.Inputs = lines("s")
				writeFile(t, "s_R1.fq", reads)
				expectWarning(t, m.run(t, 0, cfg, sh("# the sample's reads\ncat {}_R*.fq")...), "")
				if got := string(jobstest.Must(os.ReadFile("s.out"))); got != reads {
					t.Errorf("got %q, want %q", got, reads)
				}
			}
		})
	}
}

func TestRun_lineIsDataUnlessItIsACommand(t *testing.T) {
	const line = "echo Price $5  * # ; echo again"
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		for _, tc := range []struct {
			line    string
			command []string
			want    string
		}{
			{line, sh(`printf '<%s>' {} "{}" '{}'`), strings.Repeat("<"+line+">", 3)},
			{"echo 1; echo 2", sh("cd . && {}"), "1\n2\n"},
			{`echo "1  2"; echo 3`, sh("eval {}"), "1  2\n3\n"},
			{"1; echo 2", append(sh(`eval "echo $1"`), "sh", "{}"), "1\n2\n"},
			{"x [ab]", append(sh("printf '<%s>' $1"), "sh", "{}"), "<x><a><b>"},
		} {
			m.run(t, 0, Config{Inputs: lines(tc.line)}, tc.command...)
			m.expect(t, tc.want, "!warning")
		}
	})
}
