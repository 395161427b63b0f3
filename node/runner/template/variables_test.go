package template

import (
	"strings"
	"testing"
)

func TestVariables(t *testing.T) {
	for _, tc := range []struct {
		language Language
		isRead   bool
		texts    []string
	}{
		{Shell, true, []string{
			`sim --seed=$N`, `sim "${N}"`, `echo ${N:-1}`, `echo ${#N}`, `echo $((N + 1))`, `echo "it's $N"`, "cat <<E\n$N\nE\n",
			`N=${N:-1}; sim $N`, `N=2 sim $N`, `echo $N; N=2`, `sh -c 'echo $N'`, `eval 'echo $N'`, `printenv N`, `awk 'BEGIN { print ENVIRON["N"] }'`,
			`echo --N=1; echo $N`,
		}},
		{Shell, false, []string{
			`echo N`, `echo $NN $N_ $n`, `grep "N" f`, `awk '{ print $N }'`, `echo \$N "\$N"`, `true # $N`, "cat <<'E'\n$N\nE\n",
			`N=2; sim $N`, "export N=2\nsim $N", `for N in 1 2; do sim $N; done`, `read -r a N; echo $N`, `env N=2 printenv N`,
		}},
		{Other, true, []string{
			`os.environ["N"]`, `os.environ.get('N', 1)`, `getenv("N")`, `process.env.N`, `$ENV{N}`, `ENV.fetch("N")`, `Sys.getenv("N")`, `os.LookupEnv("N")`,
			`printenv N`, `[os.environ[k] for k in ("M", "N")]`,
		}},
		{Other, false, []string{`N = 3`, `echo $N`, `print("N")`, `my $N = 1`, "os.environ['N'] = '1'\nos.getenv('N')", "import os\nN = os.environ['M']"}},
	} {
		for _, text := range tc.texts {
			read, _ := Variables(text, tc.language, func(name string) bool { return name == "N" })
			if got := strings.Join(read, " ") == "N"; got != tc.isRead {
				t.Errorf("%q: got %q, want %t", text, read, tc.isRead)
			}
		}
	}
}
