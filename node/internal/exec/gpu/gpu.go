// Package gpu lists the NVIDIA devices of a machine, and divides them among slots.
package gpu

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

// Variable names the devices that a CUDA program may use.
const Variable = "CUDA_VISIBLE_DEVICES"

// listTimeout bounds nvidia-smi, which hangs if the driver does.
const listTimeout = 30 * time.Second

// listScript prints Variable if it is set, and otherwise the devices that nvidia-smi lists. It ends with "failed" if
// nvidia-smi fails, and prints "missing" if nvidia-smi is not installed.
const listScript = `if [ "${` + Variable + `+set}" ]; then echo "` + Variable + `=$` + Variable + `"
elif command -v nvidia-smi >/dev/null; then nvidia-smi -L 2>&1 || echo failed
else echo missing; fi`

// Runner runs a command on a machine and returns its stdout.
type Runner func(ctx context.Context, args ...string) (string, error)

// RunHere is a Runner that runs the command on the local machine.
func RunHere(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	return string(out), err
}

// Divide splits a machine's devices into slots of perSlot devices each. It returns each slot's value of Variable,
// and the total number of devices.
// The devices are those of the inherited Variable or, if that is unset, those that nvidia-smi lists.
// It is an error if they do not suffice for one slot.
func Divide(ctx context.Context, run Runner, perSlot int) (slots []string, total int, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, fmt.Errorf("nvidia-smi did not answer within %s", listTimeout))
	defer cancel()
	out, err := run(ctx, "/bin/sh", "-c", listScript)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("list the GPUs: %w", err)
	}
	devices, source, err := parse(strings.TrimSpace(out))
	if err != nil {
		return nil, 0, err
	}
	if len(devices) < perSlot {
		return nil, 0, fmt.Errorf("%s lists %s", source, jobs.Plural(len(devices), "GPU"))
	}
	for share := range slices.Chunk(devices, perSlot) {
		if len(share) == perSlot {
			slots = append(slots, strings.Join(share, ","))
		}
	}
	return slots, len(devices), nil
}

// ExplainIdle returns why a machine does not use all of its devices, or "". maxJobs is the number of concurrent jobs that
// its CPUs and memory allow.
func ExplainIdle(total, perSlot, maxJobs int) string {
	gpuSlots := total / perSlot
	switch {
	case maxJobs < gpuSlots:
		return fmt.Sprintf("uses only %d of its %d GPUs, because its CPUs and memory have room for %s", maxJobs*perSlot, total, jobs.Plural(maxJobs, "job"))
	case total%perSlot > 0:
		return fmt.Sprintf("uses only %d of its %d GPUs, because each job needs %d", gpuSlots*perSlot, total, perSlot)
	}
	return ""
}

// parse returns the devices in the output of listScript, and the source of the list.
func parse(out string) (devices []string, source string, _ error) {
	if value, ok := strings.CutPrefix(out, Variable+"="); ok {
		return parseVariable(value), fmt.Sprintf("%s=%.200q", Variable, value), nil
	}
	if out == "missing" {
		return nil, "", errors.New("no GPU was found: " + Variable + " is not set, and nvidia-smi is not on the PATH")
	}
	if message, ok := strings.CutSuffix(out, "failed"); ok {
		return nil, "", fmt.Errorf("nvidia-smi failed: %.200q", strings.TrimSpace(message))
	}
	return parseList(out), "nvidia-smi", nil
}

var deviceName = lazyregexp.New(`^(\d+|(GPU|MIG)-[\w/-]+)$`)

// parseVariable returns the devices in a value of Variable. As in CUDA, an invalid entry such as -1 ends the list.
func parseVariable(value string) (devices []string) {
	for entry := range strings.SplitSeq(value, ",") {
		entry = strings.TrimSpace(entry)
		if !deviceName.MatchString(entry) {
			break
		}
		if !slices.Contains(devices, entry) {
			devices = append(devices, entry)
		}
	}
	return devices
}

var (
	gpuLine      = lazyregexp.New(`^GPU (\d+):`)
	instanceLine = lazyregexp.New(`^\s+MIG .*\(UUID: (MIG-[\w/-]+)\)`)
)

// parseList returns the devices in the output of "nvidia-smi -L". Whole GPUs are named by index, since
// some programs expect numbers. A GPU that is partitioned (MIG) is replaced by its instances.
func parseList(out string) (devices []string) {
	isWhole := false // the last device is a whole GPU
	for line := range strings.Lines(out) {
		if m := gpuLine.FindStringSubmatch(line); m != nil {
			devices = append(devices, m[1])
			isWhole = true
		} else if m := instanceLine.FindStringSubmatch(line); m != nil {
			if isWhole {
				devices = devices[:len(devices)-1]
			}
			devices = append(devices, m[1])
			isWhole = false
		}
	}
	return devices
}
