package parallel

import (
	"errors"

	"workmanager/node/runner"
)

// loadOptions describes the conditions on the machine's load and memory for starting a job.
type loadOptions struct {
	maxLoad string
	minFree int64
}

var loadOptionTable = []option{
	{"load", "N", "start a job only while fewer than N processes are running; also N% of the CPUs", func(o *Options, v string) error {
		o.maxLoad = v
		_, err := runner.ParseLoad(v, 1)
		return err
	}},
	{"memfree", "SIZE", "start a job only while SIZE of memory is free", func(o *Options, v string) (err error) {
		if o.minFree, err = parseSize(v); err == nil && o.minFree < 0 {
			return errors.New("the size is negative")
		}
		return err
	}},
}

// Conditions returns the value for runner.Config.Conditions.
func (o *loadOptions) Conditions(cpus int) runner.Conditions {
	c := runner.Conditions{MinFree: o.minFree}
	if o.maxLoad != "" {
		c.MaxLoad, _ = runner.ParseLoad(o.maxLoad, cpus) // validated when the option was parsed
	}
	return c
}
