//go:build linux

package e2e

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// nightlyPrelude creates the files for nightlyLines, and defines the command "run".
const nightlyPrelude = `set -e
run() { "$WM" run "$@"; }
mkdir logs data bin sites sites/a sites/b
for s in a b; do
	seq 2020 2030 >logs/$s.log
	gzip -c logs/$s.log >data/$s.gz
	echo $s >data/${s}_R1.fq
	echo $s >data/${s}_R2.fq
	echo $s >sites/$s/index.html
done
echo 1 >'logs/with space.log'
echo 2025 >ref.txt
printf 'a\nb\n' >samples.txt
printf 'id,adapter,minlen\na,ACGT,20\nb,,30\n' >samples.csv
printf 'id;rate\na;0,5\nb;1,5\n' >rates.csv
printf '#!/bin/sh\necho "$#" "$@"\n' >bin/tool
chmod +x bin/tool
export DATA=$PWD/data LEVEL=9
count() { wc -l <"$1"; }
export -f count
`

// nightlyLines are ordinary commands that name their files plainly.
var nightlyLines = []string{
	`run logs/*.log --update --out '{}.gz' -- gzip -9`,
	`run logs/*.log --key nightly --out 'packed/{/}.gz' -- gzip`,
	`run logs/*.log --key nightly --tag -- cksum`,
	`run logs/*.log --update --return '{.}.bak' -- cp {} {.}.bak`,
	`run logs/*.log --update --return 'sorted/{/}' -- sort -o sorted/{/} {}`,
	`run logs/*.log --update --return "$THUMBS/{/}" -- cp {} "$THUMBS/{/}"`,
	`run logs/*.log --update --return '{.}.copy' -- sh -c 'cp "$1" "${1%.*}.copy"' sh {}`,
	`run logs/*.log --update --return 'parts/{/.}-*' -- split -l 5 {} parts/{/.}-`,
	`run logs/*.log --update --out '{.}.years' -- sed -E 's/\w{4}/&/; s/^.{2}/-/; s/[0-9]{2}$//'`,
	`run logs/*.log --update --out '{.}.sum' -- awk '{ s += $1 } END { print s "x" $1 }' {}`,
	`run logs/*.log --update --out '{.}.new' -- grep -v -f ref.txt {}`,
	`run logs/*.log --update --out '{.}.gz' -- sh -c 'gzip -$LEVEL <{}'`,
	`run logs/*.log --update --out '{.}.top' -- sh -c 'sort "$1" | awk "{ print \$1 }" | tail -n 1' sh {}`,
	`run logs/*.log --update --return '{}.n' -- sh -c 'wc -l <"$1" >"$1.n"' sh {}`,
	`run logs/*.log --update --out '{.}.txt' -- sh -c 'n=$(wc -l <{}); echo "{/}: $n lines"; printf "%s\n" "$((n * 2))x"'`,
	`run logs/*.log --update --out '{.}.n' -- bash -c 'count {}'`,
	`run logs/*.log --update --return '{.}.tmp' --job-timeout 1m -j 1 -- nice sh -c 'cat {} >{.}.part && mv {.}.part {.}.tmp'`,
	`run logs/*.log --key nightly -- sh -c 'echo "$(date) {}" >>audit.txt; wc -c {}'`,
	`run data/*.gz --update --out 'counts/{/.}' -- bash -o pipefail -c 'gzip -dc {} | sort | uniq -c'`,
	`find logs -name '*.log' -print0 | run -0 --files-from - --update --out '{}.md5' -- cksum`,
	`run sites/* --update --return '{/}.tar' -- tar -cf {/}.tar {}`,
	`run --lines samples.txt --update --out 'merged/{}.fq' -- cat data/{}_R1.fq data/{}_R2.fq`,
	`run --lines samples.txt --update --out 'merged/{}.fq' -- sh -c 'cat $DATA/{}_R*.fq'`,
	`run --lines samples.txt --update --needs 'data/{}_R?.fq' --out '{}.fq' -- sh -c 'cat "data/$1"_R?.fq' sh {}`,
	`seq 5 | run --lines --update --out 'sweep/{}.txt' -- bin/tool --seed {}`,
	`run --csv samples.csv --update --out '{id}.txt' -- sh -c 'bin/tool {id} {adapter} {minlen} | grep ^3'`,
	`run --csv rates.csv --key nightly --out 'rates/{id}' -- bin/tool --rate={rate} '\p{L}'`,
}

// Needless warnings teach users to ignore the others.
func TestRun_nightlyLinesDoNotWarn(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, true, "bash", "gzip", "tar")
	for i, line := range nightlyLines {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "bash", "-c", nightlyPrelude+strings.Repeat(line+"\n", 3))
			cmd.Dir = t.TempDir()
			cmd.Env = append(harness.Environment(), "XDG_STATE_HOME="+t.TempDir(), "THUMBS="+t.TempDir(), "WM="+harness.Binary)
			cmd.WaitDelay = time.Second
			out, err := cmd.CombinedOutput()
			if err != nil || strings.Contains(strings.ToLower(string(out)), "warning") {
				t.Errorf("%s: %v\n%s", line, err, out)
			}
		})
	}
}
