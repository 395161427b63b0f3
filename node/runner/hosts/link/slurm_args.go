package link

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"workmanager/node/internal/shellwords"
)

// Slurm describes the allocations of a run.
type Slurm struct {
	// Allocations is the maximum number of concurrent allocations.
	Allocations int
	// Args has options of srun, with quotes and backslashes as in sh. Nothing is expanded.
	Args string
	// Cores and GPUs are what one job needs; 0 is unspecified.
	Cores, GPUs int
	// Memory is what one job needs, in bytes; 0 is unspecified.
	Memory int64
	// IsNew requests new allocations even if the run was started inside one (--slurm-new).
	IsNew bool
}

// These options of srun are refused in --slurm-args. Those in countOptions are accepted with the value 1.
var (
	countOptions = []string{"-n", "-N", "--ntasks", "--ntasks-per-node", "--tasks-per-node", "--nodes"}
	ioOptions    = []string{"-o", "-i", "-e", "-l", "-u", "-Q", "--output", "--input", "--error", "--label", "--unbuffered", "--quiet", "--pty", "--multi-prog", "--test-only"}
	helpOptions  = []string{"-h", "-V", "--help", "--usage", "--version"}
)

// option is one option of srun.
type option struct {
	name, value string
	text        string // as the user wrote it
}

// is reports whether o is one of the named options. As in srun, a long name may be abbreviated.
func (o option) is(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, o.name) })
}

// shortFlags has the short options that take no value. Another option may follow one of them in the same word, as in -vc4.
const shortFlags = "EHlOQsuvXZ"

// parseOptions returns the options in Args.
func (s *Slurm) parseOptions() (options []option, _ error) {
	words, err := shellwords.Shell.Split(s.Args)
	if err != nil {
		return nil, fmt.Errorf("invalid --slurm-args %q: %w", s.Args, err)
	}
	for i := 0; i < len(words); i++ {
		word := words[i]
		if len(word) < 2 || word[0] != '-' || word == "--" {
			return nil, fmt.Errorf("--slurm-args cannot have %q, which is not an option of srun; example: '-c 32 -t 2:00:00'", word)
		}
		for len(word) > 2 && strings.Contains(shortFlags, word[1:2]) {
			options = append(options, option{name: word[:2], text: words[i]})
			word = "-" + word[2:]
		}
		o := option{name: word[:2], value: word[2:], text: words[i]}
		hasValue := o.value != ""
		if o.name == "--" {
			o.name, o.value, hasValue = strings.Cut(word, "=")
		}
		if !hasValue && i+1 < len(words) && isOptionValue(words[i+1]) {
			i++
			o.value = words[i]
			o.text += " " + o.value
		}
		options = append(options, o)
	}
	return options, nil
}

func isOptionValue(word string) bool {
	return !strings.HasPrefix(word, "-") || strings.Contains(word, " ")
}

// Validate refuses the options that would keep srun from starting exactly one shell and connecting it to the link.
func (s *Slurm) Validate() error {
	options, err := s.parseOptions()
	for _, o := range options {
		switch {
		case o.is(countOptions...) && o.value != "1", o.is("-a", "--array"):
			return fmt.Errorf("--slurm-args cannot have %q: each allocation is one task on one node; -c sets its cores, and --slurm the number of allocations", o.text)
		case o.is(ioOptions...):
			return fmt.Errorf("--slurm-args cannot have %q: workmanager uses the stdin, stdout and stderr of srun; --out stores the outputs of jobs", o.text)
		case o.is(helpOptions...):
			return fmt.Errorf("--slurm-args cannot have %q, with which srun starts nothing", o.text)
		}
	}
	return err
}

// isWholeNode is false for --exclusive=user and --exclusive=mcs, which allocate only the requested CPUs.
func (o option) isWholeNode() bool { return o.is("--exclusive") && o.value == "" }

func (o option) setsCPUs() bool {
	if o.is("--tres-per-task") {
		return strings.Contains(o.value, "cpu")
	}
	return o.is("-c", "--cpus-per-task", "--cpus-per-gpu", "--mincpus") || o.isWholeNode()
}

func (o option) setsGPUs() bool {
	if o.is("--gres", "--tres-per-task") {
		return strings.Contains(o.value, "gpu")
	}
	isPerGPU := o.is("--ntasks-per-gpu") && !o.is("--ntasks")
	return o.is("-G", "--gpus", "--gpus-per-node", "--gpus-per-socket", "--gpus-per-task") || isPerGPU
}

func (o option) setsMemory() bool { return o.is("--mem", "--mem-per-cpu", "--mem-per-gpu") }

// impliedOptions returns the options that request what one job needs, unless the user's options do.
func (s *Slurm) impliedOptions(options []option) (implied []string) {
	setsCPUs := slices.ContainsFunc(options, option.setsCPUs)
	if s.Cores > 0 && !setsCPUs {
		implied = append(implied, "--cpus-per-task="+strconv.Itoa(s.Cores))
	}
	if s.Memory > 0 && !setsCPUs && !slices.ContainsFunc(options, option.setsMemory) {
		unit := int64(max(s.Cores, 1)) << 20 // one MiB for each CPU
		implied = append(implied, fmt.Sprintf("--mem-per-cpu=%dM", (s.Memory-1)/unit+1))
	}
	if s.GPUs > 0 && !slices.ContainsFunc(options, option.setsGPUs) {
		others := ""
		for _, o := range options {
			if o.is("--gres") && o.value != "none" { // srun uses only the last --gres, so ours repeats the user's value
				others = "," + o.value
			}
		}
		implied = append(implied, "--gres=gpu:"+strconv.Itoa(s.GPUs)+others)
	}
	return implied
}

// srunScript runs srun without the variables that would redirect or alter the pipes.
const srunScript = `unset SLURM_LABELIO SLURM_UNBUFFEREDIO SLURM_STDINMODE SLURM_STDOUTMODE SLURM_STDERRMODE SRUN_INPUT SRUN_OUTPUT SRUN_ERROR
command -v srun >/dev/null || { echo "srun is not on the PATH; name a login node with --ssh, or read its profile with --via 'ssh HOST bash -l'" >&2; exit 127; }
exec srun "$@"`

// unsetAllocationScript removes the variables of an enclosing allocation, which srun would take as options. It keeps
// those that only a user or a site sets.
const unsetAllocationScript = `if [ "$SLURM_JOB_ID$SLURM_JOBID" ]; then
	for name in $(env | sed -nE 's/^((SLURMD?|SRUN)_[A-Za-z0-9_]*)=.*/\1/p'); do
		case ${name#SLURM_} in
		CONF | CONF_SERVER | JWT | CLUSTERS | ACCOUNT | PARTITION | QOS | RESERVATION | CONSTRAINT | TIMELIMIT | WCKEY) ;;
		*) unset "$name" ;;
		esac
	done
	unset CUDA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES GPU_DEVICE_ORDINAL ZE_AFFINITY_MASK
fi
`

// stepScript removes the variables that describe the tasks of the allocation. They do not suit a step with one task.
const stepScript = `unset SLURM_GPUS SLURM_GPUS_PER_TASK SLURM_GPUS_PER_SOCKET SLURM_NTASKS_PER_GPU SLURM_CPUS_PER_GPU SLURM_GPU_BIND SLURM_TRES_PER_TASK SLURM_TRES_BIND
`

// srunCommand returns the command that runs the script prelude, and then starts one shell through srun.
func srunCommand(prelude string, options ...string) []string {
	return slices.Concat([]string{"/bin/sh", "-c", prelude + srunScript, "sh", "--job-name=workmanager", "--export=ALL"}, options, []string{"--nodes=1", "--ntasks=1", "/bin/sh"})
}

// stepCommand returns the command for a step that uses all allocated resources of one node. The run may itself be
// in a step: --overlap shares that step's CPUs, and --cpu-bind replaces its inherited binding.
func stepCommand(node allocatedNode) []string {
	options := []string{"--overlap", "--cpu-bind=none", "--ntasks-per-node=1", "--relative=" + strconv.Itoa(node.index), "--cpus-per-task=" + strconv.Itoa(node.cpus)}
	if node.gpus > 0 {
		options = append(options, "--gpus="+strconv.Itoa(node.gpus))
	}
	return srunCommand(stepScript, options...)
}

// wholeNodeScript starts a second step with all CPUs of the allocation, unless -c was given.
// srun --exclusive allocates a whole node, but confines its own step to one CPU.
//
// At SIGTERM, srun kills its step at once. So the inner srun is detached from the outer step, whose processes
// get that signal from Slurm. The final cat keeps the script running until the inner srun exits.
const wholeNodeScript = `test -z "$SLURM_CPUS_PER_TASK" || exec /bin/sh
trap '' TERM
exec 3<&0 4>&1
(srun --overlap --cpu-bind=none --nodes=1 --ntasks=1 --cpus-per-task="$SLURM_JOB_CPUS_PER_NODE" /bin/sh 5>&1 <&3 >&4 &) | cat`

// srun returns the command for a new allocation. The parameter defaults has options that the user's options may override.
func (s *Slurm) srun(defaults ...string) []string {
	words, _ := shellwords.Shell.Split(s.Args) // Validate has already reported any error
	options, _ := s.parseOptions()             // Validate has already reported any error
	prelude := ""
	if s.IsNew {
		prelude = unsetAllocationScript
	}
	command := srunCommand(prelude, slices.Concat(defaults, words, s.impliedOptions(options))...)
	if slices.ContainsFunc(options, option.isWholeNode) {
		command = append(command, "-c", wholeNodeScript)
	}
	return command
}
