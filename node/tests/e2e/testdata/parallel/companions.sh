# The scripts that come with GNU parallel, and call the "parallel" on the PATH. See lines.sh for the format.
. env_parallel.bash; env_parallel --session; d=/x; fn() { echo "<$1>"; }; env_parallel -k 'fn $d/{}' ::: a b
. env_parallel.bash; d=/x; list=(p 'q r'); env_parallel --env d --env list 'echo $d/{} ${list[1]}' ::: a
parsort -nr n | cksum
