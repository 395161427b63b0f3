package cli

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/term"
)

// TestUsage: what people get wrong, word for word: what was wrong, what is wanted,
// and where to read on.
func TestUsage(t *testing.T) {
	jobstest.SkipIfRace(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "f")
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	dead := jobstest.ReserveAddr(t)
	for _, tc := range []struct {
		line, env string
		code      int
		says      string
		hint      string
	}{
		{line: "staus", code: 2, says: `unknown command "staus"`, hint: "did you mean status? See 'workmanager --help'"},
		{line: "stat", code: 2, says: `unknown command "stat"`, hint: "did you mean status? See 'workmanager --help'"},
		{line: "sumbit f", code: 2, says: `unknown command "sumbit"`, hint: "did you mean submit? See 'workmanager --help'"},
		{line: "submit f", code: 2, says: "--iterations N (or -n N) is required: the number of SHA-512 iterations, 1 to 9007199254740992", hint: "workmanager enqueue --help"},
		{line: "wait", code: 2, says: "job wait needs a job ID, or - to read them from stdin", hint: "workmanager job wait --help"},
		{line: "cancel abc", code: 2, says: `id: "abc" is not a job ID; one looks like 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801`, hint: "workmanager job cancel --help"},
		{line: "list --state over", code: 2, says: `--state must be one of queued, leased, completed, failed, cancelled, retrying, snoozed, scheduled, held, unanswered: "over" given`, hint: "workmanager job ls --help"},
		{line: "cancle", code: 2, says: `unknown command "cancle"`, hint: "did you mean cancel? See 'workmanager --help'"},
		{line: "delete", code: 2, says: `unknown command "delete"`, hint: "did you mean cancel? See 'workmanager --help'"},
		{line: "lst", code: 2, says: `unknown command "lst"`, hint: "did you mean ls? See 'workmanager --help'"},
		{line: "lst -o jsn --limit 3", code: 2, says: `unknown command "lst"`, hint: "did you mean ls? See 'workmanager --help'"},
		{line: "jobs", code: 2, says: `unknown command "jobs"`, hint: "did you mean list? See 'workmanager --help'"},
		{line: "jobs get x", code: 2, says: `unknown command "jobs"`, hint: "did you mean job get? See 'workmanager --help'"},
		{line: "ps", code: 2, says: `unknown command "ps"`, hint: "did you mean list? See 'workmanager --help'"},
		{line: "STATUS", code: 2, says: `unknown command "STATUS"`, hint: "did you mean status? See 'workmanager --help'"},
		{line: "pause", code: 2, says: `unknown command "pause"`, hint: "did you mean queue pause? See 'workmanager --help'"},
		{line: "token delete x", code: 2, says: `unknown token command "delete"`, hint: "did you mean revoke? See 'workmanager token --help'"},
		{line: "backup verfy x", code: 2, says: `unknown backup command "verfy"`, hint: "did you mean verify? See 'workmanager backup --help'"},
		{line: "retry", code: 2, says: "job retry needs a job ID, or - to read them from stdin", hint: "workmanager job retry --help"},
		{line: "quit", code: 2, says: `unknown command "quit"`, hint: "workmanager --help"},
		{line: "node --port 5000", code: 2, says: "unknown flag --port", hint: "did you mean --listen? See 'workmanager node --help'"},
		{line: "pull --port 5000", code: 2, says: "unknown flag --port", hint: "workmanager pull --help"},
		{line: "node --nam x", code: 2, says: "unknown flag --nam", hint: "did you mean --name? See 'workmanager node --help'"},
		{line: "job x", code: 2, says: `unknown job command "x"`, hint: "workmanager job --help"},
		{line: "bench", code: 2, says: "bench needs a command: hash, queue, programs, small", hint: "workmanager bench --help"},
		{line: "bench programs --only tinny", code: 2, says: `--only: unknown part "tinny"; choose from idle, backlog, slots, worker, resume, wide, files, with, stdin, tiny, pair`, hint: "workmanager bench programs --help"},
		{line: "bench programs --scale 0", code: 2, says: "--scale must be above 0 and at most 20: 0 given", hint: "workmanager bench programs --help"},
		{line: "--nosuch", code: 2, says: "unknown flag --nosuch", hint: "workmanager --help"},
		{line: "enqueue f -n 5 --wiat", code: 2, says: "unknown flag --wiat", hint: "did you mean --wait? See 'workmanager enqueue --help'"},
		{line: "enqueue f --itterations 5", code: 2, says: "unknown flag --itterations", hint: "did you mean --iterations? See 'workmanager enqueue --help'"},
		{line: "--itterations 5", code: 2, says: "unknown flag --itterations", hint: "workmanager --help"},
		{line: "cancel x --PURGE", code: 2, says: "unknown flag --PURGE", hint: "did you mean --purge? See 'workmanager job cancel --help'"},
		{line: "status --json", code: 2, says: "unknown flag --json", hint: "did you mean --output json? See 'workmanager status --help'"},
		{line: "results --wait", code: 2, says: "unknown flag --wait", hint: "--wait is a flag of enqueue and program add. See 'workmanager results --help'"},
		{line: "status -n 5", code: 2, says: "unknown flag -n", hint: "-n is a flag of enqueue and verify. See 'workmanager status --help'"},
		{line: "-o id", code: 2, says: "unknown flag -o", hint: "-o is a flag of node, worker, enqueue and others. See 'workmanager --help'"},
		{line: "enqueue f -n 5 --prio=3", code: 2, says: "unknown flag --prio", hint: "did you mean --priority? See 'workmanager enqueue --help'"},
		{line: "enqueue f \u2014wait -n 5", code: 2, says: "\u2014wait begins with a long dash instead of hyphens; use --wait"},
		{line: "pull --limit 3", code: 2, says: "unknown flag --limit", hint: "did you mean --top? See 'workmanager pull --help'"},
		{line: "enqueue", code: 2, says: "enqueue needs a FILE, or - for stdin, and --iterations N (or -n N)", hint: "workmanager enqueue --help"},
		{line: "enqueue f", code: 2, says: "--iterations N (or -n N) is required: the number of SHA-512 iterations, 1 to 9007199254740992", hint: "workmanager enqueue --help"},
		{line: "enqueue f -n", code: 2, says: "flag -n needs a value", hint: "workmanager enqueue --help"},
		{line: "enqueue f -n many", code: 2, says: `-n: "many" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f --iterations=0", code: 2, says: `--iterations: "0" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f", env: "WORKMANAGER_ITERATIONS=many", code: 2, says: `WORKMANAGER_ITERATIONS: "many" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f -n 1.5", code: 2, says: `-n: "1.5" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f -n -1", code: 2, says: `-n: "-1" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f -n 9007199254740993", code: 2, says: `-n: "9007199254740993" is not an integer from 1 to 9007199254740992 (2^53)`, hint: "workmanager enqueue --help"},
		{line: "enqueue f -n 1 --priority 10", code: 2, says: "--priority must be from 0 to 9: 10 given", hint: "workmanager enqueue --help"},
		{line: "verify f -n 5", code: 2, says: "--value HEX is required: the expected value", hint: "workmanager verify --help"},
		{line: "verify f -n 5 --value abc", code: 2, says: "--value: has 3 characters, a value has 128 hexadecimal digits", hint: "workmanager verify --help"},
		{line: "enqueue nofile -n 5", code: 1, says: "open nofile: no such file or directory"},
		{line: "enqueue . -n 5", code: 1, says: ". is not a regular file"},
		{line: "job get", code: 2, says: "job get needs a job ID, or - to read them from stdin", hint: "workmanager job get --help"},
		{line: "job get 0193a2c4-7e21-7c", code: 2, says: `id: "0193a2c4-7e21-7c" is not a job ID; one looks like 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801`, hint: "workmanager job get --help"},
		{line: "job ls --limit many", code: 2, says: `--limit: invalid integer "many"; examples: 1000, 1M`, hint: "workmanager job ls --help"},
		{line: "job ls --state over", code: 2, says: `--state must be one of queued, leased, completed, failed, cancelled, retrying, snoozed, scheduled, held, unanswered: "over" given`, hint: "workmanager job ls --help"},
		{line: "pull", code: 2, says: "--top N is required: the number of results, at least 1", hint: "workmanager pull --help"},
		{line: "pull --top 0", code: 2, says: "--top must be at least 1: 0 given", hint: "workmanager pull --help"},
		{line: "status -o xml", code: 2, says: `-o: invalid value "xml"; want one of table, json, jsonl`, hint: "workmanager status --help"},
		{line: "status", env: "WORKMANAGER_OUTPUT=xml", code: 2, says: `WORKMANAGER_OUTPUT: invalid value "xml"; want one of table, json, jsonl`, hint: "workmanager status --help"},
		{line: "status --nodes x", code: 2, says: "unknown flag --nodes", hint: "did you mean --node? See 'workmanager status --help'"},
		{line: "status --watch 5", code: 2, says: `--watch takes an interval such as 5s: "5" given`, hint: "workmanager status --help"},
		{line: "status --watch=0s", code: 2, says: `--watch: invalid interval "0s"; example: 2s`, hint: "workmanager status --help"},
		{line: "status --node htp://a", code: 2, says: `node: "htp://a" is not the URL of a node; example: http://127.0.0.1:5000`, hint: "workmanager status --help"},
		{line: "worker --node htp://a", code: 2, says: `node: "htp://a" is not the URL of a node; example: http://127.0.0.1:5000`, hint: "workmanager worker --help"},
		{line: "status --token @nofile", code: 2, says: "--token: open nofile: no such file or directory", hint: "workmanager status --help"},
		{line: "status --node " + dead, code: 5, says: "no node reachable: " + dead + ": dial tcp " + dead + ": connect: connection refused",
			hint: "is a node running there? Start one with 'workmanager node', or choose another with --node URL"},
		{line: "node --retention 10", code: 2, says: `--retention: "10" has no unit; use 10s, 10m, 10h or 10d`, hint: "workmanager node --help"},
		{line: "node --spot=maybe", code: 2, says: `--spot: invalid value "maybe"; want true or false`, hint: "workmanager node --help"},
		{line: "node", env: "WORKMANAGER_INSECURE=maybe", code: 2, says: `WORKMANAGER_INSECURE: invalid value "maybe"; want true or false`, hint: "workmanager node --help"},
		{line: "node --audit-rate much", code: 2, says: `--audit-rate: invalid number "much"; example: 0.5`, hint: "workmanager node --help"},
		{line: "node --max-data-bytes large", code: 2, says: `--max-data-bytes: invalid size "large"; examples: 1000000, 1.5GB, 64MiB`, hint: "workmanager node --help"},
		{line: "node", env: "WORKMANAGER_DATA_DIR=x\r2", code: 2, says: `--data-dir: "x\r2" contains a control character`, hint: "workmanager node --help"},
		{line: "node --listen 5000", code: 2, says: `--listen must be HOST:PORT: "5000" given`, hint: "workmanager node --help"},
		{line: "node --name=", code: 2, says: `--name must not be empty: "" given`, hint: "workmanager node --help"},
		{line: "node --listen nowhere --retention 0s --cache 1G", code: 2, hint: "workmanager node --help",
			says: `--retention must be at least 1s: "0s" given; --cache must be at most 100000000: "1000000000" given; --listen must be HOST:PORT: "nowhere" given`},
		{line: "node --log-format text --keys nosuch", code: 1, says: "--keys nosuch: no such directory", hint: "'workmanager init --out DIR --node a=HOST --node b=HOST' creates the keys for a pair"},
		{line: "token ls --keys nosuch", code: 1, says: "--keys nosuch: no such directory", hint: "'workmanager init --out DIR --node a=HOST --node b=HOST' creates the keys for a pair"},
		{line: "token ls", code: 2, says: "--keys DIR is required: the directory created by 'workmanager init', or one node's subdirectory", hint: "workmanager token ls --help"},
		{line: "backup verify", code: 2, says: "backup verify needs one backup FILE, got 0 arguments", hint: "workmanager backup verify --help"},
		{line: "backup --data-dir nosuch --out x", code: 1, says: "back up: there is no database in nosuch; is it the --data-dir of a node?"},
		{line: "simulate --runs 0", code: 2, says: "--runs must be at least 1: 0 given", hint: "workmanager simulate --help"},
		{line: "simulate --runs 1 --steps 0", code: 2, says: "--steps must be at least 1: 0 given", hint: "workmanager simulate --help"},
		{line: "version extra", code: 2, says: `version takes no arguments, got "extra"`, hint: "workmanager version --help"},
		{line: "help lst", code: 2, says: `unknown help topic "lst"`, hint: "did you mean ls? See 'workmanager --help'"},
		{line: "help exitcodes", code: 2, says: `unknown help topic "exitcodes"`, hint: "did you mean exit-codes? See 'workmanager --help'"},
		{line: "help nosuch", code: 2, says: `unknown help topic "nosuch"`, hint: "workmanager --help"},
	} {
		t.Run(tc.line+tc.env, func(t *testing.T) {
			if name, value, ok := strings.Cut(tc.env, "="); ok {
				t.Setenv(name, value)
			}
			var stdout, stderr bytes.Buffer
			code := Main(t.Context(), append([]string{"workmanager"}, strings.Fields(tc.line)...), strings.NewReader(""), &stdout, &stderr)
			want := "workmanager: " + tc.says + "\n"
			if tc.hint != "" {
				want += "workmanager: hint: " + tc.hint + "\n"
			}
			if code != tc.code || stderr.String() != want || stdout.Len() > 0 {
				t.Errorf("exit code %d, want %d; stdout %q; stderr\n%swant\n%s", code, tc.code, &stdout, &stderr, want)
			}
		})
	}
}

func TestCheckStringFlags_rejectsTildeInResults(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, flag := range []string{"--out", "--return"} {
		var stderr strings.Builder
		args := []string{"workmanager", "run", "--lines", "--dry-run", flag, "~/x/{}", "--", "echo", "{}"}
		code := Main(t.Context(), args, strings.NewReader("a\n"), io.Discard, &stderr)
		if want := flag + `: "~/x/{}" was not expanded by a shell`; code == term.ExitDone || !strings.Contains(stderr.String(), want) {
			t.Errorf("exit code %d, %s, want %s", code, &stderr, want)
		}
	}
}

func TestCheckStringFlags_rejectsMisleadingPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	for dir, want := range map[string]string{
		"x\r2": `--data-dir: "x\r2" contains a control character`, "x\u200B": `--data-dir: "x\u200b" contains a control character`,
		"~/x": `--data-dir: "~/x" was not expanded by a shell; use the full path or $HOME/x`, "x~": "there is no database in x~",
	} {
		var stderr strings.Builder
		if code := Main(t.Context(), []string{"workmanager", "backup", "--data-dir", dir, "--out", "b"}, nil, io.Discard, &stderr); code == term.ExitDone || !strings.Contains(stderr.String(), want) {
			t.Errorf("%q: exit code %d, %s, want %s", dir, code, &stderr, want)
		}
	}
}
