package parallel

// loadOptions describes the conditions on the machine's load and memory for starting a job.
type loadOptions struct{}

var loadOptionTable = []option{
	{"V version", "", "", info("version")},
}
