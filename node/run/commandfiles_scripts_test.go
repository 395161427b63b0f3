package run_test

import (
	"os"
	"testing"

	"workmanager/jobs/jobstest"
	. "workmanager/node/run"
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

func TestRun_lineThatScriptSplitsWarns(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		cfg := Config{Inputs: lines("echo York")}
		expectWarning(t, m.run(t, 0, cfg, sh("echo {}")...), `"echo York" contains a blank and becomes part of the script`)
		cfg.Inputs = lines("echo York")
		expectWarning(t, m.run(t, 0, cfg, sh("{}")...), "")
	})
}
