// Package doctor implements the checks of 'workmanager doctor': keys, disk, backups, ports,
// clocks, replication and AWS permissions. The checks change nothing.
package doctor

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/space"
	"workmanager/node/service/keys"
	"workmanager/node/service/status"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	OK   = "ok"
	Warn = "warn" // not urgent
	Fail = "fail"
	Skip = "skip" // could not be checked
)

// Finding is the result of one check.
type Finding struct {
	Check string `json:"check"`
	State string `json:"state"`
	What  string `json:"what"`
	Next  string `json:"next,omitempty"` // the suggested fix
}

// Config selects the checks. Most fields are the node's flags of the same name.
type Config struct {
	Timeout    time.Duration // timeout for each response
	EnvProblem string        // describes unknown WORKMANAGER_ variables, if there are any
	Cluster    string
	Keys       string // a node's directory of certificates and secrets, from "workmanager init"; optional
	CA         string // a file; defaults to the CA certificate in Keys
	CACopy     []byte // see client.Client.CACopy

	// A missing directory is a failure only if named by the user.
	DataDir, BackupDir           string
	IsDataDirSet, IsBackupDirSet bool

	Nodes   []string // API addresses
	Token   string
	Join    []string       // gossip addresses, in addition to the addresses reported by the nodes
	Private *client.Client // if set, the private node (--node @own) is checked instead of Nodes
	Fleet   Fleet

	// SettingsFile is the service's settings file, if Nodes is only the default address. It need not exist.
	SettingsFile string
}

// Fleet holds the settings for a dry-run launch of an EC2 worker, and for the quota check.
type Fleet struct {
	Kind, AMI, SecurityGroup string
	Profile                  string
	Subnets, Types           []string
	Spot, PublicIP           bool
	MaxWorkers               int
}

func Run(ctx context.Context, cfg Config) []Finding {
	if cfg.Keys != "" && cfg.CA == "" {
		cfg.CA = filepath.Join(cfg.Keys, keys.CAFile)
	}
	d := newDoctor(cfg)
	if cfg.EnvProblem == "" {
		d.add("environment", OK, "", "every WORKMANAGER_ variable is known")
	} else {
		d.add("environment", Warn, "unset or rename the variables; 'workmanager help environment' lists the valid names", "%s", cfg.EnvProblem)
	}
	d.checkKeys()
	d.checkDataDir(cfg.DataDir, cfg.IsDataDirSet)

	var statuses []api.Status
	if cfg.Private != nil {
		d.checkPrivateNode(ctx, cfg.Private)
	} else {
		statuses = d.checkNodes(ctx, cfg.Nodes, cfg.Token, cfg.Join)
	}
	d.checkBackups(ctx, statuses)
	d.checkAWS(ctx, cfg.Fleet)
	return d.findings
}

type doctor struct {
	Config
	findings     []Finding
	unresponsive map[string]bool // addresses that accept connections but do not respond
}

func newDoctor(cfg Config) *doctor { return &doctor{Config: cfg, unresponsive: map[string]bool{}} }

// add records a finding.
func (d *doctor) add(check, state, fix, format string, args ...any) {
	d.findings = append(d.findings, newFinding(check, state, fix, format, args...))
}

// newFinding returns a finding. fix is dropped if the state is OK.
func newFinding(check, state, fix, format string, args ...any) Finding {
	if state == OK {
		fix = ""
	}
	return Finding{Check: check, State: state, What: fmt.Sprintf(format, args...), Next: fix}
}

// checkKeys checks a node's key directory for completeness, permissions and certificate expiry.
func (d *doctor) checkKeys() {
	if d.Keys == "" {
		d.add("keys", Skip, "", "no --keys: give the node's key directory, if it has one")
		return
	}
	if _, err := os.Stat(filepath.Join(d.Keys, keys.CAKeyFile)); err == nil {
		d.add("keys", Fail, "use one node's directory inside it, and keep ca.key off the nodes: it can sign certificates for both",
			"%s is the directory of the whole pair and contains the CA's private key", d.Keys)
		return
	}

	isOK := true
	for name, secret := range map[string]bool{
		keys.CAFile: false, keys.CertFile: false, keys.TokensFile: false,
		keys.KeyFile: true, keys.GossipFile: true, keys.CredentialFile: true, keys.ReceiptFile: true,
	} {
		path := filepath.Join(d.Keys, name)
		fi, err := os.Stat(path)
		switch {
		case err != nil:
			isOK = false
			d.add("keys", Fail, "copy the node's directory from the output of 'workmanager init' again", "%v", err)
		case secret && keys.IsExposed(fi):
			isOK = false
			d.add("keys", Fail, "chmod 600 "+path, "other users can read %s: its mode is %04o", path, fi.Mode().Perm())
		}
	}
	if fi, err := os.Stat(d.Keys); err == nil && fi.Mode().Perm()&0o022 != 0 && !isReadOnlyMount(d.Keys) {
		isOK = false
		d.add("keys", Fail, "chmod 700 "+d.Keys, "other users can change the files in %s: its mode is %04o", d.Keys, fi.Mode().Perm())
	}
	if isOK {
		d.add("keys", OK, "", "%s is complete, and other users cannot read the secrets", d.Keys)
	}

	expiry, err := keys.Check(keys.Files{Dir: d.Keys}, time.Now())
	if err != nil {
		const renew = "run 'workmanager init --out DIR --renew' on the machine with ca.key, then copy the directory to the node; no restart is needed"
		d.add("certificate", Fail, keys.Advice(err, renew), "%v", err)
		return
	}
	d.checkExpiry("certificate", "the certificate in "+d.Keys, expiry.Node, status.RenewAdvice(keys.DaysLeft(expiry.CA, time.Now()), renewFix))
	d.checkExpiry("authority", "the CA certificate in "+d.Keys, expiry.CA, keys.RenewCAAdvice)
}

const renewFix = "run 'workmanager init --out DIR --renew' on the machine with ca.key, then copy node.crt and node.key to the node"

func isReadOnlyMount(dir string) bool { return unix.Access(dir, unix.W_OK) == unix.EROFS }

func (d *doctor) checkExpiry(check, what string, at time.Time, fix string) {
	left := time.Until(at)
	switch day := at.UTC().Format(time.DateOnly); {
	case left <= 0:
		d.add(check, Fail, fix, "%s expired on %s", what, day)
	case left < status.WarnDays*24*time.Hour:
		d.add(check, Warn, fix, "%s expires in %s, on %s", what, jobs.Plural(left/(24*time.Hour), "day"), day)
	default:
		d.add(check, OK, "", "%s is valid until %s", what, day)
	}
}

// checkDataDir checks the permissions and the free space of the node's data directory.
func (d *doctor) checkDataDir(dir string, isSet bool) {
	fi, err := os.Stat(dir)
	if err != nil {
		if isSet {
			d.add("data folder", Fail, "set --data-dir to the node's directory; a node creates the directory at its first start", "%v", err)
		} else {
			d.add("data folder", Skip, "", "%s does not exist, and no --data-dir was given", dir)
		}
		return
	}
	if perm := fi.Mode().Perm(); perm&0o077 != 0 && !isContainerVolume(fi) {
		d.add("data folder", Fail, "chmod 700 "+dir, "other users can read %s: its mode is %04o, and it holds the jobs' data", dir, perm)
	}

	var bytes int64
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // unreadable files are not counted
		if err == nil && !e.IsDir() {
			if fi, err := e.Info(); err == nil {
				bytes += fi.Size()
			}
		}
		return nil
	})
	measured, err := disk.Stat(dir)
	if err != nil {
		d.add("disk", Fail, "check the file system", "%v", err)
		return
	}

	free, all := measured.Free, measured.Total
	what := fmt.Sprintf("%s has %s of %s free; the database takes %s", dir, humanize.IBytes(uint64(free)), humanize.IBytes(uint64(all)), humanize.IBytes(uint64(bytes)))
	fix := "free disk space or enlarge the disk; a shorter --retention makes room for new jobs, but a large database file from before 0.10.0 does not shrink"
	switch {
	case measured.Ladder(bytes, 0).Refuses(space.NewJob): // only the node knows how many of these bytes are reusable; see checkStatus
		d.add("disk", Fail, fix, "%s: new jobs are refused", what)
	case measured.InodeLadder(0).Warns():
		d.add("disk", Warn, "enlarge the disk, delete other files, or erase jobs with 'workmanager job cancel --purge'",
			"%s; only %d of %d inodes are free", what, measured.FreeInodes, measured.Inodes)
	case measured.Ladder(0, 0).Refuses(space.NewJob):
		d.add("disk", Warn, fix, "%s: new jobs fit only in the space of deleted ones", what)
	case measured.IsLow():
		d.add("disk", Warn, fix, "%s", what)
	default:
		d.add("disk", OK, "", "%s", what)
	}
}

// isContainerVolume reports whether a directory has the mode that a container's volume needs. Such a directory
// belongs to root, as in Kubernetes, or is shared only with group 0, as in our container image. That is safe because the
// node's files in it are private.
func isContainerVolume(fi fs.FileInfo) bool {
	owner := fi.Sys().(*syscall.Stat_t)
	if owner.Uid == 0 && os.Geteuid() != 0 {
		return true
	}
	return owner.Gid == 0 && fi.Mode().Perm()&0o007 == 0
}
