package runner_test

import (
	"os"
	"slices"
	"testing"
	"time"

	. "workmanager/node/runner"
	"workmanager/node/runner/input"
)

// The expected values follow the formulas of commit fdbaff2. An unfinished run of that release
// resumes only while they hold.
func TestKeys_matchReleasedFormat(t *testing.T) {
	const name = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

	for _, tc := range []struct {
		name string
		cfg  Config
		want []string
	}{
		{"unquoted words, size and mtime", Config{Command: []string{"sh", "-c", "wc {}"}, Inputs: input.Files{"a b.txt", "a b.txt"}}, []string{"run-8d36c67adf296982f25f357edb071997", "run-67686c871b2e19d0fc2c1adc11225597"}},
		{"line", Config{Command: []string{"echo", "{}", "{#}"}, Inputs: lines("7")}, []string{"run-83dfc5c41d1acf3c002e7dc72e9cee93"}},
		{"key and content", Config{Command: []string{"cat"}, Inputs: input.Files{"a b.txt"}, Key: "daily"}, []string{"run-1450a4a712b8efe6759101a8b78026b9"}},
		{"attachment", Config{Command: []string{"cat"}, Inputs: lines("7"), With: []string{"./a b.txt"}}, []string{"run-911fb587fee757ee7ce34253d88c8ea7"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture(t)
			writeFile(t, "a b.txt", "hello")
			if err := os.Chtimes("a b.txt", time.Time{}, time.Unix(1_700_000_000, 0)); err != nil {
				t.Fatal(err)
			}
			f.runName = name
			f.mustRun(tc.cfg)
			var got []string
			for _, j := range f.queue.jobs {
				got = append(got, j.task.Key)
			}
			slices.Sort(got)
			if want := slices.Sorted(slices.Values(tc.want)); !slices.Equal(got, want) {
				t.Errorf("got keys %q, want %q", got, want)
			}
		})
	}
}
