package parallel

import (
	"errors"
	"fmt"
	"strconv"
)

// GNUVersion is the release of GNU parallel whose behaviour this package follows.
const GNUVersion = 20221122

var versionOptionTable = []option{
	{"V version", "", "", info("version")},
	{"minversion min-version", "N", "", func(o *Options, v string) (err error) {
		o.Info = "minversion"
		if o.MinVersion, err = strconv.Atoi(v); err != nil {
			return errors.New("want a date, such as 20130422")
		}
		return nil
	}},
}

// VersionText returns the output of --version. Scripts look for "GNU parallel" and the release, which end the first line,
// and some scripts take the first number in the output.
func VersionText(version string) string {
	return fmt.Sprintf("workmanager parallel, compatible with GNU parallel %d\nThis is workmanager %s, an independent program, and not GNU's.\n", GNUVersion, version)
}
