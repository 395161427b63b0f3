# Each line runs in bash, in a new directory with the files below, once with each program as
# "parallel". Its stdout, exit code and files must be the same.
#   f: a, b   g: 1, 2, 3   n: 1 to 1000   t.tsv: a table with a header   "d/x y.tar.gz"
parallel -k echo ::: a b c
parallel -j1 echo {} x {} ::: 'a  b' "it's" '$HOME' '*' '' -n
parallel -k 'echo {} | tr a-z A-Z; echo done' ::: a b
parallel -k ::: 'echo a; echo b' 'exit 0' 'echo $((1+2))'
printf 'echo one\n\necho two\n' | parallel -k
parallel -k {} x ::: echo 'echo -n'
parallel -k 'V={} sh -c "echo \$V"' ::: 'a b'
fn() { echo "<$1>"; }; export -f fn; parallel -k fn ::: 'a b' c
cat() { echo mine; }; export -f cat; parallel cat ::: f
parallel 'echo ${BASH_VERSION:+bash}; :' ::: x
PARALLEL_SHELL=sh parallel 'echo ${BASH_VERSION:-not bash}; :' ::: x
parallel -kq printf '%s|%s\n' 'a  $b' ::: 'c d' ';'
parallel -k -q sh -c 'echo "$1" >"$1.out"' sh {} ::: 'p q' r
parallel -k --dry-run -q echo 'a b' 'x{}y z' '' ::: 'c d' ''
parallel -k --dry-run echo ::: "it's" 'a"b' a=b é '~' a,b a+b "'" "''x'" a_-./
parallel -k --dry-run './{} {}' ::: 'a b'
parallel -k cat ::: f g missing
parallel -k nosuchprogram ::: a b
parallel -k 'cat; echo' ::: a <f
printf 'echo from $0\n' >s; chmod +x s; parallel ./s ::: a
parallel -k echo <g
printf 'a\n\n \nb\r\nlast' | parallel -k 'printf "[%s]\n"'
printf 'a\n\n \nb\n' | parallel -rk echo
parallel -k echo ::: a b ::: 1 2 ::: x
parallel -k echo :::: f g
parallel -k -a f echo ::: x y
parallel -k --arg-file f --arg-file=g echo {2} {1}
echo s | parallel -k echo :::: - ::: x y
parallel -k echo ::: a b c :::+ 1 2 ::: x y
parallel -k echo :::: f ::::+ g
parallel -k --link echo ::: a b c ::: 1 2
parallel -k --xapply -a f -a g echo
parallel echo :::
parallel -k echo ::: ::: a
parallel echo </dev/null
printf 'a\nb\0c d\0' | parallel -k0 'printf "[%s]"'
printf 'a,b,c' | parallel -k -d , echo
printf 'a\tb\t' | parallel -k --delimiter '\t' echo
parallel -k echo ::: $'a\nb'
printf 'a, b ,c\n1,,\n' | parallel -k --colsep , 'printf "[%s]" {1} {2} {3} {}'
printf 'a  b\n' | parallel -C ' +' echo {2} {1} {3}
printf 'a\tb\n' | parallel --colsep '\t' echo {2}
parallel --colsep , --trim n --dry-run echo ::: ' a , b'
parallel -k --header : echo {name} {file/.} {other} :::: t.tsv
parallel -k --header : echo {b}-{a} ::: a 1 2 ::: b x y
printf 'x,y\n1,2\n' | parallel --header : --colsep , echo {y}
parallel -k --skip-first-line echo <g
parallel -k -E 3 echo <n
parallel -k --arg-sep ,, echo ::: ,, a b
parallel -k -n2 echo x{}y ::: a b c
parallel -k -N2 echo x{}y {2} {1} ::: a b c
parallel -k -N0 echo x {#} ::: a b
parallel -k -n2 echo ::: a b ::: 1 2
printf 'a,b\nc,d\ne,f\n' | parallel -k --colsep , -N2 echo {3} {}
printf 'a\nb \nc\nd\n' | parallel -k -L2 echo x{}
parallel -k -j2 -m echo x{}y {.} ::: a.1 b.2 c.3 d e
parallel -k -j2 -X echo x{}y {.}z{#} ::: a.1 b.2 c.3 d e
parallel -k -j4 -m echo ::: 1 2 3 4 5 6 7 8 9
parallel -k -j2 -X -n 4 echo ::: 1 2 3 4 5 6 7
parallel -k -j4 --xargs echo <g
seq 10 | parallel -j1 -m -s 14 echo
seq 40000 | parallel -k -j1 -X echo | tr ' ' '\n' | cksum
parallel -j1 -X -q printf '[%s]' 'x{}y' ::: 'a b' c
parallel -k --dry-run echo {} {.} {/} {//} {/.} ::: a.b/c.d.e .rc /x a/ '' a.b/c / a//b 'a b.' x/.y ./a
parallel -j1 echo {#} {%} ::: a b c
parallel -k echo {2/.} {1//} {-1} {3} ::: d/x ::: 'd/x y.tar.gz'
parallel -k -I @ echo @ {} {.} ::: a.b
parallel -k -I{} -n1 -P2 echo {} ::: a b
parallel -i@ --er E --bnr B echo @ E B ::: a/b.c
parallel -k --dry-run --plus echo {+/} {+.} {+..} {+...} {..} {...} {/..} {/...} {##} {0#} ::: a.b/c.d.e.f.g x /y.z .a
parallel --plus echo {:-d} {:2} {:1:2} {#a} {%c} {/b/X} {//b/X} {^a} {^^a} {1%bc} ::: abcabc
parallel --dry-run echo {..} '${x}' '{a,b}' "awk '{print}'" ::: a
for j in 0 +0 100% 1; do parallel -j $j echo ::: $j; done
parallel -kj2 --delay 0.01 echo ::: a b c
parallel --nice 19 'nice; :' ::: a
parallel -k --wd 'w/{}' 'basename "$PWD"; touch made' ::: 'p q' r
parallel --workdir d ls ::: .
parallel --timeout 2.5 --joblog l 'echo before; sleep' ::: 30; code=$?; cut -f7,8 l; rm l; exit $code
parallel -j1 --retries 3 'echo out; echo {} >>tries; exit' ::: 2 0
parallel --retries 2 'test -e once || { touch once; exit 1; }; echo' ::: ok
parallel -j1 --halt now,fail=1 'echo {}; exit {}' ::: 0 3 4
parallel -j1 --halt soon,fail=2 'echo {}; exit {}' ::: 0 3 4 5
parallel -j1 --halt soon,fail=50% 'echo {}; exit {}' ::: 0 3 4 5
parallel -j1 --halt now,success=1 'echo {}; exit {}' ::: 3 0 4
parallel -j1 --halt now,done=1 'echo {}; exit {}' ::: 3 0
parallel -j1 --halt-on-error 2 'echo {}; exit {}' ::: 0 7 0
parallel -j1 --halt soon,fail=9 'exit {}' ::: 3 0 4
parallel -j2 --halt now,fail=1 ::: 'sleep 30; touch late' 'kill -9 $$'
parallel --halt sometimes echo ::: a
parallel -j2 ::: 'until test -s out; do sleep 0.01; done; echo 1' 'echo 2' >out
parallel -kj2 ::: 'until test -e first; do sleep 0.01; done; echo 1' 'echo 2; touch first'
parallel -k 'echo out {}; echo err {} >&2; exit {}' ::: 0 1 2 2>&1
parallel -k --tag 'printf "1\n2"; :' ::: 'a b' ::: c d
parallel -k --tagstring '{#}\t{.}' echo ::: 'a b.c' d
parallel --tag 'echo e >&2; printf "a\rb\n"; :' ::: t 2>errors
parallel -k -v --tag echo ::: a 'b c'
parallel -k --lb --tag 'printf "{}\nx"; :' ::: a b
parallel -j1 --line-buffer -v echo ::: a b
parallel -j1 -u --tag echo ::: a b
parallel -t echo ::: a 2>errors
parallel -k --bar echo ::: a b; parallel --eta echo ::: c; parallel --progress echo ::: d
parallel -k 'head -c 3000000 /dev/zero; exit' ::: 0 1 | wc -c
parallel -j1 --joblog l ::: 'echo hi' 'exit 3' 'kill -9 $$' nosuch; code=$?; cut -f1,2,5- l; rm l; exit $code
parallel --joblog +l true ::: a; parallel --joblog +l true ::: b; cut -f1,9 l; rm l
c='echo {}; exit {}'; parallel -j1 --joblog l "$c" ::: 0 1; parallel -j1 --resume --joblog l "$c" ::: 0 1 0; echo $?; parallel -j1 --resume-failed --joblog l "$c" ::: 0 1 0; echo $?; cut -f1,7 l; rm l
parallel -j1 --joblog l 'echo {}; test -e {}' ::: f new; touch new; parallel --retry-failed --joblog l; echo $?; rm l
parallel --results r 'echo {1}; echo {2} >&2' ::: a/b 'c\d' ::: x
parallel --header : --results r echo ::: z 1 ::: b 2
parallel --results 'r/{}.out' echo ::: a; parallel --results 's/{}/' echo ::: a
parallel --results r 'echo {} >>ran' ::: a; parallel --resume --results r 'echo {} >>ran' ::: a b
parallel --results r.csv echo ::: a ::: b; cut -d, -f1,2,5-8,10- r.csv; rm r.csv
seq 10 | parallel -k --pipe -N3 'echo {#}; wc -l'
parallel -k --pipe --block 1k wc -c <n
cat n | parallel -k --pipe --block 1K 'tail -n 1'
seq 20 | parallel -k --pipe --block 10 --header : xargs
seq 7 | parallel -k --pipe --header 2 -N3 xargs
seq 6 | parallel -k --pipe -L2 -N2 xargs
printf '>a\nx\n>b\ny\n>c\n' | parallel -k --pipe --recstart '>' -N1 'cat; echo -'
printf 'a;;b;;c' | parallel -k --pipe --recend ';;' -N1 'cat; echo'
printf abcde | parallel -k --pipe --recend '' --block 2 'cat; echo'
printf 'aaaaaaaaaa\nb\nc\nd\ne\nf\ng\nh\ni' | parallel -k --pipe --block 4 xargs
parallel --pipe echo x </dev/null
seq 500000 | parallel -k --pipe 'sed -n 1p'
parallel -k --pipepart -a n --block 1k wc -c
parallel -k -j3 --pipe-part --block -1 wc -c :::: n
parallel -k --pipepart -a n --block 1k --header : 'head -n 2 | xargs'
PARALLEL='-k --tagstring "x {}"' parallel echo ::: a b
mkdir "$HOME/.parallel"; printf '# comment\n--tag\n-j 1\n' >"$HOME/.parallel/config"; parallel echo ::: a b; parallel --plain echo ::: c
parallel -j1 'echo $PARALLEL_SEQ $PARALLEL_JOBSLOT; :' ::: a b
parallel -j1 --process-slot-var GPU 'echo $GPU; :' ::: a
seq 105 | parallel -j8 false
parallel -k 'parallel -k -I @ echo {} @ :::: f' ::: x y
parallel --will-cite --no-notice --gnu --KEEP --dry -- echo ::: a
parallel '(until test -e go; do sleep 0.05; done; echo late; touch alive) & echo' ::: a; touch go; until test -e alive; do sleep 0.05; done
parallel --no-such-option echo ::: a >/dev/null
parallel -a missing echo
seq 5 | parallel -k --pipe -L2 wc -l
