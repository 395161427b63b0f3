package term

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// MaxCores is the largest value of --cores and --jobs.
const MaxCores = 4096

func Hostname() string {
	host, _ := os.Hostname() // "" if it has none
	return host
}

// WorkerName derives a valid worker name from any hostname. Invalid characters become hyphens, and
// a hash of the hostname keeps such names distinct.
func WorkerName(host string) string {
	if host == "" {
		return "worker-" + strings.ToLower(rand.Text()[:8])
	}
	if CheckWorkerName(host) == nil {
		return host
	}
	plain := strings.Trim(invalidNameChars.ReplaceAllString(host, "-"), "-.")
	sum := sha256.Sum256([]byte(host))
	return strings.TrimPrefix(fmt.Sprintf("%.54s-%x", plain, sum[:4]), "-")
}

var invalidNameChars = lazyregexp.New(`[^A-Za-z0-9.-]+`)

// CheckWorkerName returns an error for a name that nodes would reject.
func CheckWorkerName(name string) error {
	if len(name) > 63 {
		return Usagef("--name must have at most 63 characters: %d given", len(name))
	}
	if invalidNameChars.MatchString(name) {
		return Usagef("--name must be letters, digits, hyphens and dots: %q given", name)
	}
	return nil
}
