package parallel

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// semaphoreOptions describes the use of the command as a counting semaphore.
type semaphoreOptions struct {
	IsSemaphore   bool
	semaphoreName string // "" means the name of the terminal
	inForeground  bool
	waitsForAll   bool // --wait: wait until the semaphore has no holder
	// semaphoreTimeout limits the wait for the semaphore. After it, the command starts anyway if the value is
	// positive, and the call fails if it is negative.
	semaphoreTimeout time.Duration
}

// implyingSemaphore returns the setter of an option that implies --semaphore.
func implyingSemaphore(set func(*Options, string) error) func(*Options, string) error {
	return func(o *Options, v string) error {
		o.IsSemaphore = true
		return set(o, v)
	}
}

var semaphoreOptionTable = []option{
	{"semaphore", "", "start the command in the background once fewer than -j run under the same --id; a link named sem does the same", implyingSemaphore(noEffect)},
	{"id semaphore-name semaphorename", "NAME", "the name of the semaphore; default: that of the terminal", implyingSemaphore(text(func(o *Options, v string) { o.semaphoreName = v }))},
	{"fg", "", "with --semaphore, wait for the command and return its exit code", implyingSemaphore(flag(func(o *Options) { o.inForeground = true }))},
	{"bg", "", "", implyingSemaphore(noEffect)},
	{"wait", "", "wait for all commands of the semaphore", implyingSemaphore(flag(func(o *Options) { o.waitsForAll = true }))},
	{"semaphore-timeout semaphoretimeout st", "TIME", "", implyingSemaphore(func(o *Options, v string) (err error) {
		v, isNegative := strings.CutPrefix(v, "-")
		if o.semaphoreTimeout, err = parseDuration(v); isNegative {
			o.semaphoreTimeout *= -1
		}
		return err
	})},
}

// validateSemaphore rejects options that do not apply to --semaphore, which runs one command in the caller's process group.
func (o *Options) validateSemaphore() error {
	if !o.ReadsStdin() || len(o.sources) > 1 {
		return fmt.Errorf("%s runs one command, and takes no values from :::, :::: or -a", o.describeSemaphoreOption())
	}
	if o.waitsForAll && len(o.command) > 0 {
		return errors.New("--wait runs no command; call it by itself")
	}
	for _, name := range o.givenOptions {
		if !slices.Contains(semaphoreCompatible, name) {
			return fmt.Errorf("%s is not supported with %s", dashed(name), o.describeSemaphoreOption())
		}
	}
	return nil
}

// describeSemaphoreOption names --semaphore for a message, with the option that implies it.
func (o *Options) describeSemaphoreOption() string {
	for _, opt := range semaphoreOptionTable[1:] {
		name := strings.Fields(opt.names)[0]
		if slices.Contains(o.givenOptions, name) {
			return "--semaphore (implied by " + dashed(name) + ")"
		}
	}
	return "--semaphore"
}

// semaphoreCompatible lists the options that work with --semaphore, each by its primary name.
var semaphoreCompatible = strings.Fields(`semaphore id fg bg wait semaphore-timeout j k q dry-run nice wd tmpdir tag tagstring lb u group
	t pipe plain J will-cite I plus env`)
