package jobs

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// KindDefaults are the options that a kind's jobs get if their submit omits them. A zero field sets nothing.
type KindDefaults struct {
	Retries    *int
	MaxBackoff time.Duration
	Timeout    time.Duration
}

// DefaultsOf returns a kind's defaults, given limits that are sorted by kind. NAME@VERSION gets
// from NAME each default that it lacks.
func DefaultsOf(limits []KindLimit, kind string) (d KindDefaults) {
	name, _, _ := strings.Cut(kind, "@")
	for _, k := range [...]string{kind, name} {
		i, found := slices.BinarySearchFunc(limits, k, func(l KindLimit, k string) int { return strings.Compare(l.Kind, k) })
		if found {
			own := limits[i].Defaults
			d = KindDefaults{cmp.Or(d.Retries, own.Retries), cmp.Or(d.MaxBackoff, own.MaxBackoff), cmp.Or(d.Timeout, own.Timeout)}
		}
	}
	return d
}

// Apply sets the options that spec omits. A job that no worker can lease, such as a local job of a run, stays as it is.
func (d KindDefaults) Apply(spec *TaskSpec) {
	if spec.Needs.Arch == NoArch {
		return
	}

	if spec.OmitsRetries && d.Retries != nil {
		spec.Retries = *d.Retries
	}
	if spec.OmitsTimeout {
		spec.Needs.Timeout = d.Timeout
	}
	spec.MaxBackoff = cmp.Or(spec.MaxBackoff, d.MaxBackoff)
}

// RefreshTimeout gives a job that is about to be leased the default timeout, if its submit omitted one. The default may
// have changed since then.
func (d KindDefaults) RefreshTimeout(t *Task) {
	if t.OmitsTimeout && !t.IsLocalOnly() {
		t.Needs.Timeout = d.Timeout
	}
}

// encode returns the defaults as arguments of a stored limit.
func (d KindDefaults) encode() (args []Arg) {
	if d.Retries != nil {
		args = append(args, Arg("retries="+strconv.Itoa(*d.Retries)))
	}
	if d.MaxBackoff > 0 {
		args = append(args, Arg("max_backoff="+d.MaxBackoff.String()))
	}
	if d.Timeout > 0 {
		args = append(args, Arg("timeout="+d.Timeout.String()))
	}
	return args
}

// decode is the inverse of encode. It ignores other arguments.
func (d *KindDefaults) decode(args []Arg) (err error) {
	for _, arg := range args {
		switch name, value, _ := strings.Cut(string(arg), "="); name {
		case "retries":
			d.Retries = new(int)
			*d.Retries, err = strconv.Atoi(value)
		case "max_backoff":
			d.MaxBackoff, err = time.ParseDuration(value)
		case "timeout":
			d.Timeout, err = time.ParseDuration(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
