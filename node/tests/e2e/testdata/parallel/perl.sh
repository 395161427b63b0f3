# Perl expressions, --rpl and --filter. The format is that of lines.sh.
parallel -k echo '{= s:\.[^.]+$::;s:\.[^.]+$::; =}' ::: foo.tar.gz 'a b.c' "it's"
seq 3 | parallel -k echo {} + 1 is {= '$_++' =}
seq 3 | parallel -k echo job {#} of {= '$_=total_jobs()' =}
parallel -j1 echo '{= $_=seq().slot().$job->seq().$job->slot() =}' ::: a b
parallel -k 'mkdir -p o{=s/(.).*/$1/=}; mv {} o{=s/(.).*/$1/=}' ::: f g
parallel -k echo {1}'{=3 $_=$_%2?":":" "=}'{2}{3} ::: 0 1 ::: 5 ::: 0 1
parallel -k echo '{=-1 $_=uc =}' '{=3 $_="none" =}' '{= $_="$arg[2]$arg[1]" =}' ::: a ::: b
parallel -k --dry-run echo '{= uq() =}' {} '{= $_=Q($_) =}' '{= $_=pQ($_) =}' '{= $_=undef =}' ::: 'a b*$x"@\y'"'"
parallel echo '{= uq =}' ::: '[fg]'
parallel -k -q printf '<%s>\n' {= s/a/b c/ =} x ::: 'a  a'
parallel -k '{= s/x/echo / =}' y ::: 'xa  b'
parallel -k -N0 --dry-run echo '{= $_=seq() =}' '{= =}' ::: a b
parallel -j1 -N2 echo '{=1 $_="@arg" =}' '{=2 $_="@arg" =}' ::: a b c
parallel -j1 -X echo 'x{= $_=uc =}y' ::: a b c
parallel -j1 -m echo 'x{= $_=uc =}y' ::: a b c
parallel -j1 -X -s 30 echo '{= $_ x= 9 =}' ::: a b c d e
seq 3 | parallel -k --pipe -N1 'cat >part{= $_=sprintf "%02d", seq() =}'
parallel -k --colsep , echo '{=2 s/b/B/ =}' '{= $_=uc =}' ::: a,b
parallel -k --header : echo '{=x $_*=10 =}' {y} ::: x 1 2 ::: y 3
seq 20 | parallel -k -j8 --tagstring '{= $_=++$::n =}' echo '{= $_=++$::n =}'
parallel -k --tagstring '\033[30;3{=$_=++$::color%8=}m' seq {} ::: 1 2
parallel --tagstring '{= s/\ba\b/\\/ =}' echo ::: 'a ab'
parallel --results 'out/{= $_=uc =}/' echo ::: a b
parallel --wd '{= $_=uc =}' 'echo {} >here' ::: a b
parallel -k echo '{= $_=length =}' '{= s/a/b/ =}' ::: $'\xff\xc3\xa9a\n' | cksum
parallel -k echo {#} {= 'if($arg[1]==$arg[2]) { skip() }' =} ::: 1 2 ::: 1 2
parallel -k --tagstring '{= $_==2 and $job->skip() =}' echo ::: 1 2 3
parallel -j1 --joblog log echo '{= $_==2 and skip =}' ::: 1 2 3; cut -f1,7- log; rm log
parallel -j1 --halt now,fail=1 echo '{= $_==2 and skip() =}' ::: 1 2 3
parallel -k --dry-run echo '{= $_==2 and skip() =}' ::: 1 2 3
parallel 'touch ran {= ( =}' ::: a
parallel --parens ,,,, echo ',, s/a/b/ ,,' ',,1 s/a/c/,,' '{= s/a/b/ =}' ::: a
parallel --rpl '.. s:\.[^.]+$::;s:\.[^.]+$::;' echo .. ::: foo.tar.gz
parallel --rpl '{x} s/a/b/' echo {x} {1x} {2x} '{1 x}' {-1x} ::: a ::: aa
parallel --rpl '{} s/a/b/' --rpl '{.} $_="dot"' --tag echo {} {1} {.} {1.} ::: a
parallel --rpl '{} uq()' echo ::: '[fg]'
parallel --rpl '{} uq()' echo {} ::: '[fg]'
parallel --header : --rpl '{.} $_="dot"' echo {x.} ::: x a
parallel --rpl '{%(.+?)} s/$$1$//;' --rpl '{/(\S+?)/(\S*?)} s/$$1/$$2/' echo {%.gz} {1%z} {/a/x} {%} {/} ::: a.gz
parallel --rpl '{:-(.+)} $_ ||= $$1' echo '{:-1+$x"}' ::: ''
parallel -k --rpl '{0#} 1 $f=1+int((log(total_jobs())/log(10))); $_=sprintf("%0${f}d",seq())' echo {0#} ::: {a..j} ::: x
parallel --rpl '{///} $Global::use{"File::Basename"} ||= eval "use File::Basename; 1;"; $_ = basename(dirname($_));' echo {///} ::: a/b/c
parallel -k --filter '{1} > {2}' echo {#} ::: 1 2 3 ::: 1 2
parallel -k --filter '{1}>1' --filter '{1}<4' -N2 echo {#} {} ::: 1 2 3 4 5 6
parallel -k --filter '-e "{}"' echo ::: f none g
parallel -k --filter '{= s/a// =} > 1' echo ::: a1 a2 'b c'
