package awscloud

import (
	"bytes"
	_ "embed"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"text/template"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

// UserData is the boot script of an instance. Both nodes must render the same bytes, since EC2 rejects an idempotency
// token that is reused with another script. The script has no secret: a worker is authenticated by its instance's private
// address.
type UserData struct {
	// Nodes are the https URLs of the nodes. The script tries each of them.
	Nodes []string
	// CA has the PEM certificates of the nodes' authority. If it is empty, the image's trust store is used.
	CA string
	// BinaryPath is the route from which the binary is downloaded; the script appends amd64 or arm64. HealthPath is a
	// route that responds while a node is healthy.
	BinaryPath, HealthPath string
	// SHA256 maps an architecture to the hash of its binary, in hex.
	SHA256 map[string]string
	// Args are further arguments of the worker.
	Args []string
	// Packages are installed with apt before the worker starts.
	Packages []string
	// Region is set only if the worker runs handlers. The worker then has it in its environment, and a user in /etc/passwd.
	Region string
	// FetchTime is how long the download is retried. The default is five minutes.
	FetchTime time.Duration
}

// maxUserData is EC2's limit on the size of user data.
const maxUserData = 16 << 10

//go:embed userdata.sh.tmpl
var userDataText string

var userDataTemplate = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("userdata").Funcs(template.FuncMap{"join": strings.Join, "quote": shellQuote}).Parse(userDataText))
})

var (
	// plainArg and plainPath match arguments and paths that need no quoting.
	plainArg  = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9:/._,=@+-]*$|^--?[a-z][A-Za-z0-9:/._,=@+-]*$`)
	plainPath = lazyregexp.New(`^/[A-Za-z0-9/._-]*$`)
	sha256Hex = lazyregexp.New(`^[0-9a-f]{64}$`)
	// A trailing "-" would make apt remove the package.
	packageName = lazyregexp.New(`^[a-z0-9][a-z0-9+.-]*[a-z0-9+]$`)
	regionName  = lazyregexp.New(`^[a-z0-9-]*$`)
)

// IsPackageName reports whether name is the name of a Debian package.
func IsPackageName(name string) bool { return packageName.MatchString(name) }

// Render returns the script, or an error that names everything that is wrong.
func (u UserData) Render() ([]byte, error) {
	var errs []error
	addError := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if len(u.Nodes) == 0 {
		addError("user data: no node is given")
	}
	for _, n := range u.Nodes {
		at, err := url.Parse(n)
		if err != nil || at.Scheme != "https" || at.Host == "" || at.User != nil || strings.Trim(at.Path, "/") != "" || !plainArg.MatchString(n) {
			addError("user data: %q is not the address of a node, https://HOST:PORT", n)
		}
	}

	for _, a := range u.Args {
		if !plainArg.MatchString(a) {
			addError("user data: argument %q has characters that need quoting in a systemd unit", a)
		}
	}
	for _, name := range u.Packages {
		if !IsPackageName(name) {
			addError("user data: invalid package name %q", name)
		}
	}

	if !regionName.MatchString(u.Region) {
		addError("user data: invalid region %q", u.Region)
	}
	for name, p := range map[string]string{"binary": u.BinaryPath, "health": u.HealthPath} {
		if !plainPath.MatchString(p) {
			addError("user data: path %q of the %s has special characters", p, name)
		}
	}

	if len(u.SHA256) == 0 {
		addError("user data: no SHA-256 of a binary is given")
	}
	for arch, sum := range u.SHA256 {
		if arch != "amd64" && arch != "arm64" || !sha256Hex.MatchString(sum) {
			addError("user data: %q is not a SHA-256 for %q", sum, arch)
		}
	}

	errs = append(errs, checkCA(u.CA))
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}

	u.CA = strings.TrimSpace(u.CA)
	if u.FetchTime <= 0 {
		u.FetchTime = 5 * time.Minute
	}

	var b bytes.Buffer
	err := userDataTemplate().Execute(&b, struct {
		UserData
		FetchSeconds int
	}{u, int(u.FetchTime.Seconds())})
	if err != nil {
		return nil, fmt.Errorf("user data: %w", err)
	}

	if b.Len() > maxUserData {
		return nil, fmt.Errorf("user data: %d bytes, at most %d fit", b.Len(), maxUserData)
	}

	return b.Bytes(), nil
}

// checkCA rejects everything but certificates, since user data is not secret.
func checkCA(text string) error {
	rest := []byte(strings.TrimSpace(text))
	for len(rest) > 0 {
		block, more := pem.Decode(rest)
		if block == nil || block.Type != "CERTIFICATE" {
			return errors.New("user data: the CA must be PEM certificates and nothing else")
		}
		rest = bytes.TrimSpace(more)
	}
	return nil
}

// shellQuote returns s as one word for sh.
func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
