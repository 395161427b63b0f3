# Abbreviations, sources without values, the offset of stdin and $PARALLEL_ENV. See lines.sh for the format.
parallel --keep --dry --maxprocs 1 --No-Run echo ::: a '' b
parallel --fil '{} > 1' echo ::: f g >/dev/null
parallel --tm d echo ::: a >/dev/null
parallel -k --N 2 echo x{} ::: a b c
cat g | parallel -k echo {} :::
cat g | parallel -k echo x{}x :::+
cat g | parallel -k echo x{}x ::: :::
cat g | parallel -k echo x{}x ::: a :::
parallel -k -a g echo x{}x :::
parallel -k echo x{}x :::: g :::
cat g | parallel --pipe cat :::
{ parallel -k echo; echo rest; cat; } <g
{ parallel -k -E 2 echo; echo rest; cat; } <g
{ parallel --pipe wc -l; echo rest; cat; } <n
{ parallel echo ::: a; cat; } <g
while read -r x; do parallel -k echo $x; done <g
PARALLEL_ENV='d=/x; fn() { echo "<$1>"; } # a comment' parallel -k 'fn $d/{}; echo ${PARALLEL_ENV-unset}' ::: a b
PARALLEL_ENV='cat() { echo mine; }' parallel -v cat ::: f
echo 'd=file' >e; PARALLEL_ENV=e parallel --wd d 'echo $d' ::: a
PARALLEL_ENV=$'d="a\001b"' parallel 'echo "$d"' ::: c
PARALLEL_ENV=d=1 parallel --pipe 'echo $d; cat' <f
PARALLEL_ENV=d=1 parallel --dry-run 'echo $d' ::: a
seq -f 'v%g=1' 30000 >e; PARALLEL_ENV=e parallel echo ::: a; echo $?; rm e
parallel -k -l2 echo x{}y ::: a b c; parallel -k -l3 -L2 echo x{}y ::: a b c; parallel -k -L2 --xargs echo x{}y ::: a b c
printf 'h\ti\n a \t b \n' | parallel --header : --dry-run echo {h} {i}
parallel -j1 -v --joblog l echo ::: a; cut -f5,6 l; rm l
