# --pipe, --pipepart, --round-robin, --remove-rec-sep and --files. See lines.sh for the format.
seq 6 | parallel -k --pipe --skip-first-line -N2 xargs
seq 6 | parallel -k --pipe --skip-first-line --header : -N2 xargs
parallel -k --pipepart -a n -a g --skip-first-line --header : --block 1k 'head -n 2 | xargs'
parallel -k -j2 --pipepart -a n wc -c
parallel -k -j1 --block 1k --pipepart -a g echo a{}b
parallel -k -j2 --block -1 --pipepart -a n --dry-run 'wc -l'
parallel -k -j2 --block -1 --pipepart -a n --header : --dry-run -vv 'cksum' | sh
printf 'a\n \n\nb\nc\n' | parallel -k --pipe -r -N2 xargs
printf 'a,b\nc,' | parallel -k --pipe -d , -N1 'cat; echo /'
printf '>a\nx\n>b\ny\n>c\n' | parallel -k --pipe --recstart '>' --rrs -N2 'cat; echo /'
printf 'a\n__\nb\nc\n__\n' | parallel -j 2 --keep-order --remove-rec-sep --pipe --remove-rec-sep --recend '__\n' --block 1m cat
printf '>a\nx\n>b\ny\n>c\n' | parallel --gnu --plain -j 2 --block 6 --recstart '>' --pipe xargs | sort
seq 10 | parallel -k -j3 --pipe --round-robin -N1 'echo {#}; xargs'
seq 10 | parallel -k -j3 --pipe --round-robin -N2 --header : xargs
seq 24 | parallel -k -j2 --pipe --round -L4 --block 20 xargs
printf '>a\nx\n>b\ny\n>c\n' | parallel -k -j2 --pipe --round --recstart '>' -N1 xargs
seq 3 | parallel -j2 -N1 --pipe --round 'cat >{}' ::: x y; cat x y | sort; rm x y
parallel -j3 --pipe --round-robin echo x </dev/null
parallel -k -j3 --pipepart -a n --round-robin wc -c
parallel -k --round-robin --rrs echo ::: a b
parallel -k --files --tmpdir . echo ::: a b | xargs -I F sh -c 'cat F; rm F'
parallel -k --files --tag --tmpdir . -v echo ::: a b | while read -r tag file; do echo "$tag"; cat "$file"; rm "$file"; done
seq 4 | parallel -k --files --tmpdir . --pipe -N2 xargs | xargs -I F sh -c 'cat F; rm F'
parallel -k --files --tag --results r echo ::: a b
seq 2 | parallel -j3 --pipe --round 'cat >x{#}; echo done'
parallel -j2 --pipe --round 'echo x; exit 1' </dev/null
