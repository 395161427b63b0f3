# Versions, descriptors, signals, the start gate and the semaphore; see lines.sh for the format.
parallel --version | head -n 1 | grep -o 'GNU parallel [0-9]*$'
parallel --minversion 20130422
parallel --minversion 20991231 echo ::: a
parallel grep -f <(echo b) ::: f
parallel -j1 'echo {} >&3; cat <&7' ::: a b 3>three 7<g
parallel -j1 'echo {} >>ran; [ {} != 1 ] || { kill -HUP $PARALLEL_PID; sleep 1; }; echo {}' ::: 1 2 3
mkdir gone; cd gone; rmdir ../gone; parallel -k echo ::: a b
HOME=/dev/null/none XDG_STATE_HOME= parallel -k echo ::: a b
parallel -k --load 1000 --memfree 1k echo ::: a b
timeout -s KILL 2 parallel --memfree 1000T echo ::: a
parallel --semaphore --id x 'sleep 0.5; echo first >>log'; parallel --semaphore --id x 'echo second >>log'; parallel --semaphore --id x --wait; cat log
for i in 1 2; do parallel --id x -j2 "touch $i; until [ -e 1 -a -e 2 ]; do sleep 0.05; done"; done; parallel --id x --wait
echo in | parallel --id x --fg 'cat; exit 3'
parallel --id x --fg -q echo 'a  $b'
parallel --id x 'until [ -e go ]; do sleep 0.05; done'; parallel --id x --st -1 touch never; echo $?; parallel --id x --st 1 --fg touch go; parallel --id x --wait
parallel --id x 'echo out >&3' 3>three; parallel --id x --wait
ln -s "$(readlink "$(type -p parallel)")" "$HOME/sem"; for i in 1 2; do "$HOME/sem" --id s "echo $i >>log"; done; "$HOME/sem" --id s --wait
