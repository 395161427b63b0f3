package template

import (
	"strings"
	"testing"
)

// The word to be found is between « and ».
func TestComputedWord(t *testing.T) {
	for _, marked := range []string{
		`cat «"$1.fq"»`, `cat «"$1".fq» "$2.fq"`, `cat «$0'.fq'»`, `cat «in/${1}»`, `cat «"$1$2"»`, `cat «"$@.fq"»`, `cat «"${1%.gz}"»`,
		`n={}; cat {} «"$n/{/.}.fq"» {}`, `for r in 1 2; do cat «{}_$r»; done`, `read -r n; cat «${n:-x}.fq»`,
		`cat «"$(basename {}).fq"»`, "cat «`basename {}`.fq»", `wc <«"$1.fq"»`, `x=$(cat «"$1.fq"»)`, `echo "$(cat «"$1.fq"»)"`,
		`diff <(sort «$1.a») b`, `echo a >&2; cat «$1.a»`, `echo a | cat - «$1.a»`, `dd «if=$1.a»`, `«"$1/run"»`, `cat >out «$1.a»`,
		"cat <<E\n$1.a\nE\ncat «$1.b»", "cat <<E\n$(cat «$1.a»)\nE", "true # it's\ncat \\\n«$1.a»", `echo $(($(wc -l <«$1.a») + 1))`,
		`cat «${DATA:?}/{}.fq»`, `cat «"${DATA%/}/{}"»`, `cat «${X:-{}.fq}»`, `cd «$(dirname {})» && cat {/.}.fq`,
		`cat «in/{}_R{1..2}.fq»`, `cat «**/{}.fq»`,

		`cat "$1" $2 "${1}" "${1:-x}" "$@" ""$1 "$(nproc)"`, `n=1; seq $((n+1)) x$((n))`, `cat $DATA/{}.fq "${DATA%/}/x" tmp.$$`,
		`java -Xmx${MEM:-4}g -t ${THREADS:-4} "${TMPDIR:-/tmp}/x"`, `mkdir -p out/{a,b}; for c in chr{1..22}; do tool; done`,
		`cd "$(mktemp -d)"; cd "$1"; cd {//}; cd ${DATA}/{}`, `cat {}_R{1,2}.fq {}*.fq; grep -E "{}{1..2}**" {}\*\*`,
		`awk '{print $1".fq"}' "\$1.fq" $'$1.fq'`, `true # $1.fq`, `f=$1.fq; cat "$f"`, `A=$1.a B=$1.b tool`, `export A="$1.a"`,
		`echo "shard $1"`, `for i in 1; do printf '%s' "$i."; done`, `if true; then echo x$1; else { /bin/echo x$1; }; fi`, `(echo "$(date) x")`,
		`tool >"$1.out" 2>> $1.err`, `tool &>$1.log`, `tool >|$1.out`, `echo a >&2 "$1."`, `cat <<<"x $1"`, "cat <<A <<B\n$1.a\nA\n$1.b\nB\n",
		"cat \"$1\"\\\n -", `a=(x y); cat "${a[@]}"`, `cat \`, `cat "$(`, `cat ${`, `case $1 in a) echo "x$1";; esac`,
	} {
		_, want, _ := strings.Cut(marked, "«")
		want, _, _ = strings.Cut(want, "»")
		script := strings.NewReplacer("«", "", "»", "").Replace(marked)
		if got := parse([]string{"sh", "-c", script}, Default).ComputedWord(nil); got != want {
			t.Errorf("%q: got %q, want %q", script, got, want)
		}
	}
	if got := parse([]string{"perl", "-e", `print "$1.fq"`}, Default).ComputedWord(nil); got != "" {
		t.Errorf("got %q for a command without a shell", got)
	}
}

func TestComputedWord_skipsSpellingOfResult(t *testing.T) {
	const word = `"${1%.*}.png"`
	for _, tc := range []struct{ script, first, result, want string }{
		{`convert "$1" ` + word, "{}", "{.}.png", ""},
		{`set -euo pipefail; convert "$1" ${1%.*}.png "${1%.*}".png # shift`, "{}", "{.}.png", ""},
		{`gunzip -k "$1"; touch "${1%.*}"`, "{}", "{.}", ""},

		{`convert ` + word + ` "${1%.*}.xmp"`, "{}", "{.}.png", `"${1%.*}.xmp"`},
		{`cat "${1%%.*}.png"`, "{}", "{.}.png", `"${1%%.*}.png"`},
		{`cat "o/${1%.*}.png"`, "{}", "o/{.}.png", `"o/${1%.*}.png"`},
		{`cat "${1%.*}$2"`, "{}", "{.}$2", `"${1%.*}$2"`},
		{"cat " + word, "{/}", "{.}.png", word},
		{"cat " + word, "in/{}", "{.}.png", word},
		{"cat " + word, "{}", "{/.}.png", word},
		{"shift; cat " + word, "{}", "{.}.png", word},
		{"set -- a; cat " + word, "{}", "{.}.png", word},
		{"set -e a; cat " + word, "{}", "{.}.png", word},
		{"f() { cat " + word + "; }; f a", "{}", "{.}.png", word},
		{"function f { cat " + word + "; }; f a", "{}", "{.}.png", word},
	} {
		returns := []Pattern{Syntax{Markers: []string{Default}}.ParsePattern(tc.result)}
		if got := parse([]string{"sh", "-c", tc.script, "sh", tc.first}, Default).ComputedWord(returns); got != tc.want {
			t.Errorf("%q with %s and --return %s: got %q, want %q", tc.script, tc.first, tc.result, got, tc.want)
		}
	}
}
