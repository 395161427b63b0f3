package link

import (
	"fmt"
	"slices"
	"strings"

	"workmanager/node/internal/shellwords"
)

// Slurm describes the allocations of a run.
type Slurm struct {
	// Allocations is the maximum number at a time.
	Allocations int
	// Args has options of srun, with quotes and backslashes as in sh. Nothing is expanded.
	Args string
	// Cores and GPUs are what one job needs; 0 is unspecified.
	Cores, GPUs int
	// IsNew requests allocations even inside an allocation.
	IsNew bool
}

// These options of srun are refused, except for a count of 1.
var (
	countOptions = []string{"-n", "-N", "--ntasks", "--ntasks-per-node", "--nodes"}
	ioOptions    = []string{"-o", "-i", "-e", "-l", "-u", "-Q", "--output", "--input", "--error", "--label", "--unbuffered", "--quiet", "--pty", "--multi-prog", "--test-only"}
)

// Validate refuses options that conflict with one shell per allocation.
func (s *Slurm) Validate() error {
	words, err := shellwords.Shell.Split(s.Args)
	if err != nil {
		return fmt.Errorf("invalid --slurm-args %q: %w", s.Args, err)
	}
	for i := 0; i < len(words); i++ {
		option := words[i]
		if len(option) < 2 || option[0] != '-' || option == "--" {
			return fmt.Errorf("--slurm-args cannot have %q, which is not an option of srun; example: '-c 32 -t 2:00:00'", option)
		}
		name, value, hasValue := option[:2], option[2:], len(option) > 2
		if name == "--" {
			name, value, hasValue = strings.Cut(option, "=")
		}
		if !hasValue && i+1 < len(words) && isOptionValue(words[i+1]) {
			i++
			option, value = option+" "+words[i], words[i]
		}
		switch {
		case slices.Contains(countOptions, name) && value != "1", name == "--array", name == "-a":
			return fmt.Errorf("--slurm-args cannot have %q: each allocation is one task on one node; -c sets its cores, and --slurm the number of allocations", option)
		case slices.Contains(ioOptions, name):
			return fmt.Errorf("--slurm-args cannot have %q: workmanager uses the stdin, stdout and stderr of srun; --out stores the outputs of jobs", option)
		}
	}
	return nil
}

func isOptionValue(word string) bool {
	return !strings.HasPrefix(word, "-") || strings.Contains(word, " ")
}

// srunScript runs srun without the variables that would redirect or alter the pipes.
const srunScript = `unset SLURM_LABELIO SLURM_UNBUFFEREDIO SLURM_STDINMODE SLURM_STDOUTMODE SLURM_STDERRMODE
command -v srun >/dev/null || { echo "srun is not on the PATH; name a login node with --ssh, or read its profile with --via 'ssh HOST bash -l'" >&2; exit 127; }
exec srun "$@"`

// srunCommand returns the command that starts one shell through srun.
func srunCommand(options ...string) []string {
	return slices.Concat([]string{"/bin/sh", "-c", srunScript, "sh", "--job-name=workmanager", "--export=ALL"}, options, []string{"--nodes=1", "--ntasks=1", "/bin/sh"})
}

// wholeNodeScript replaces a step by one with all CPUs of the allocation, unless -c was given.
// srun --exclusive allocates a whole node, but confines its own step to one CPU.
const wholeNodeScript = `test -z "$SLURM_CPUS_PER_TASK" || exec /bin/sh
exec srun --overlap --cpu-bind=none --nodes=1 --ntasks=1 --cpus-per-task="$SLURM_JOB_CPUS_PER_NODE" /bin/sh`

// srun returns the command for a new allocation. The user's options may replace those in defaults.
func (s *Slurm) srun(defaults ...string) []string {
	words, _ := shellwords.Shell.Split(s.Args) // see Validate
	command := srunCommand(append(defaults, words...)...)
	if slices.Contains(words, "--exclusive") {
		command = append(command, "-c", wholeNodeScript)
	}
	return command
}
