package cli

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/disk"
	"workmanager/node"
	"workmanager/node/keys"
)

// States of a finding. A warning is not urgent.
const (
	stateOK   = "ok"
	stateWarn = "warn"
	stateFail = "fail"
	stateSkip = "skip" // it could not be looked at
)

// finding is the result of one check.
type finding struct {
	Check string `json:"check"`
	State string `json:"state"`
	What  string `json:"what"`
	Next  string `json:"next,omitempty"` // what to do
}

// diagnosis is the JSON output of doctor.
type diagnosis struct {
	OK       bool      `json:"ok"` // nothing failed
	Findings []finding `json:"findings"`
}

// doctor collects findings.
type doctor struct {
	caCopy  []byte // see client.Client.CACopy
	timeout time.Duration
	cluster string
	keys    string // a node's folder, ""
	ca      string // a file, ""
	found   []finding
	silent  map[string]bool // addresses that take connections and answer nothing
}

func (d *doctor) add(check, state, next, format string, args ...any) {
	if state == stateOK {
		next = ""
	}
	d.found = append(d.found, finding{Check: check, State: state, What: fmt.Sprintf(format, args...), Next: next})
}

func (p *program) doctorCommand() *cli.Command {
	return &cli.Command{
		Name:  "doctor",
		Usage: "check ports, clocks, disk, certificates, keys, replication and AWS permissions, and suggest fixes",
		Description: "Run it on the machine of a node, with the settings of that node, to check its key files,\n" +
			"its data folder, its backups and the ports of the other node as well. It changes nothing\n" +
			"and exits with 1 if something needs fixing.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "keys", Usage: "`FOLDER` of a node's keys", Category: groupKeys},
			&cli.StringFlag{Name: "data-dir", Usage: "`FOLDER` of the node's database", Value: node.Default().DataDir},
			&cli.StringFlag{Name: "backup-dir", Usage: "`FOLDER` of the node's backups", Value: defaultBackupDir},
			&cli.StringSliceFlag{Name: "join", Usage: "gossip `HOST:PORT` to check, besides those that the nodes report", Category: groupPair},
			&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the pair", Category: groupPair},
			&cli.DurationFlag{Name: "timeout", Usage: "wait `DURATION` for each answer", Value: 2 * time.Second},
			&cli.GenericFlag{Name: "fleet", Usage: "the node's `KIND` of fleet: none, process, ec2; with ec2 the AWS permissions are checked", Value: &choice{"none", []string{"none", "process", "ec2"}}, Category: groupAWS},
			&cli.StringFlag{Name: "ami", Usage: "`ID` of the image", Category: groupAWS},
			&cli.StringSliceFlag{Name: "subnets", Usage: "`ID` of a subnet, or ID=ZONE", Category: groupAWS},
			&cli.StringSliceFlag{Name: "types", Usage: "instance `TYPE`", Category: groupAWS},
			&cli.StringFlag{Name: "worker-sg", Usage: "`ID` of the security group of workers", Category: groupAWS},
			&cli.BoolFlag{Name: "spot", Usage: "Spot instances are used", DisableDefaultText: true, Category: groupAWS},
			nodeFlag(),
			reportFlag(),
		},
		Action: p.doctor,
	}
}

const groupAWS = "FLEET"

func (p *program) doctor(c *cli.Context) error {
	if err := noArgs(c); err != nil {
		return err
	}
	if c.Duration("timeout") <= 0 {
		return usagef("--timeout must be above 0: %s given", c.Duration("timeout"))
	}
	d := &doctor{timeout: c.Duration("timeout"), cluster: c.String("cluster"), keys: c.String("keys"), ca: c.String("ca"), caCopy: caCopy(c), silent: map[string]bool{}}
	if d.keys != "" && d.ca == "" {
		d.ca = filepath.Join(d.keys, keys.CAFile)
	}
	d.settings(os.Environ(), c.App.Commands)
	d.keyFiles()
	d.dataFolder(c.String("data-dir"), c.IsSet("data-dir"))
	d.backups(c.Context, c.String("backup-dir"), c.IsSet("backup-dir"), time.Now())
	if namesOwnNode(c) {
		d.privateNode(c.Context, p.client(c))
	} else {
		d.nodes(c.Context, c.StringSlice("node"), c.Generic("token").(*secret).text, c.StringSlice("join"))
	}
	d.aws(c)
	if err := c.Context.Err(); err != nil {
		return err
	}
	return p.printDiagnosis(format(c), d.found)
}

func (p *program) printDiagnosis(f string, found []finding) error {
	out := diagnosis{OK: true, Findings: found}
	failed := 0
	for _, x := range found {
		if x.State == stateFail {
			out.OK = false
			failed++
		}
	}
	switch f {
	case formatJSON:
		if err := p.printJSON(f, out); err != nil {
			return err
		}
	case formatJSONL:
		for _, x := range found {
			if err := p.printJSON(f, x); err != nil {
				return err
			}
		}
	default:
		for _, x := range found {
			state := x.State
			if state == stateFail {
				state = "FAIL"
			}
			fmt.Fprintf(p.stdout, "%-4s  %s: %s\n", state, x.Check, x.What)
			if x.Next != "" {
				fmt.Fprintf(p.stdout, "      Next: %s\n", x.Next)
			}
		}
	}
	if failed > 0 {
		return &failure{exit: exitFailed, code: "doctor", err: fmt.Errorf("%s to be done", jobs.Plural(failed, "thing"))}
	}
	return nil
}

// settings checks the environment for unknown WORKMANAGER_ variables.
func (d *doctor) settings(env []string, commands []*cli.Command) {
	unknown := unknownTwins(env, commands)
	if len(unknown) == 0 {
		d.add("environment", stateOK, "", "every WORKMANAGER_ variable is known")
		return
	}
	d.add("environment", stateWarn, "unset them, or correct the name: 'workmanager help environment' lists all", "%s", unknownSaid(unknown))
}

// keyFiles checks a node's folder: whether it is complete, its permissions, and when
// its certificates expire.
func (d *doctor) keyFiles() {
	if d.keys == "" {
		d.add("keys", stateSkip, "", "no --keys: a node on loopback needs none")
		return
	}
	if _, err := os.Stat(filepath.Join(d.keys, keys.CAKeyFile)); err == nil {
		d.add("keys", stateFail, "use one node's folder in it, and keep ca.key off the nodes: it can sign certificates for either",
			"%s is the folder of the whole pair, and holds the key of its authority", d.keys)
		return
	}
	fine := true
	for name, secret := range map[string]bool{
		keys.CAFile: false, keys.CertFile: false, keys.TokensFile: false,
		keys.KeyFile: true, keys.GossipFile: true, keys.CredentialFile: true, keys.ReceiptFile: true,
	} {
		path := filepath.Join(d.keys, name)
		fi, err := os.Stat(path)
		switch {
		case err != nil:
			fine = false
			d.add("keys", stateFail, "copy the node's folder from the output of 'workmanager init' again", "%v", err)
		case secret && fi.Mode().Perm()&0o077 != 0:
			fine = false
			d.add("keys", stateFail, "chmod 600 "+path, "other users can read %s: its mode is %04o", path, fi.Mode().Perm())
		}
	}
	if fi, err := os.Stat(d.keys); err == nil && fi.Mode().Perm()&0o022 != 0 {
		fine = false
		d.add("keys", stateFail, "chmod 700 "+d.keys, "other users can change the files in %s: its mode is %04o", d.keys, fi.Mode().Perm())
	}
	if fine {
		d.add("keys", stateOK, "", "%s is complete, and only its owner can read the secrets", d.keys)
	}
	expiry, err := keys.Check(keys.Files{Dir: d.keys}, time.Now())
	if err != nil {
		d.add("certificate", stateFail, "where ca.key is: 'workmanager init --out DIR --renew', then copy the folder to the node; it loads it without a restart", "%v", err)
		return
	}
	d.ends("certificate", "the certificate in "+d.keys, expiry.Node, "where ca.key is: 'workmanager init --out DIR --renew', then copy node.crt and node.key to the node")
	d.ends("authority", "the authority in "+d.keys, expiry.CA, "make keys for both nodes with 'workmanager init', and start both with them")
}

// ends checks when a certificate expires.
func (d *doctor) ends(check, what string, at time.Time, next string) {
	left := time.Until(at)
	switch day := at.UTC().Format(time.DateOnly); {
	case left <= 0:
		d.add(check, stateFail, next, "%s expired on %s", what, day)
	case left < warnDays*24*time.Hour:
		d.add(check, stateWarn, next, "%s expires in %s, on %s", what, jobs.Plural(left/(24*time.Hour), "day"), day)
	default:
		d.add(check, stateOK, "", "%s is valid until %s", what, day)
	}
}

// dataFolder checks the data folder and disk of the node on this machine.
func (d *doctor) dataFolder(dir string, asked bool) {
	fi, err := os.Stat(dir)
	if err != nil {
		if asked {
			d.add("data folder", stateFail, "give the --data-dir of the node; it creates the folder at its first start", "%v", err)
		} else {
			d.add("data folder", stateSkip, "", "%s does not exist, and no --data-dir was given", dir)
		}
		return
	}
	if perm := fi.Mode().Perm(); perm&0o077 != 0 {
		d.add("data folder", stateFail, "chmod 700 "+dir, "other users can read %s: its mode is %04o, and values may be key material", dir, perm)
	}
	var bytes int64
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // what cannot be read is not counted
		if err == nil && !e.IsDir() {
			if fi, err := e.Info(); err == nil {
				bytes += fi.Size()
			}
		}
		return nil
	})
	space, err := disk.Stat(dir)
	if err != nil {
		d.add("disk", stateFail, "check the file system", "%v", err)
		return
	}
	free, all := space.Free, space.Total
	what := fmt.Sprintf("%s has %s of %s free; the database takes %s", dir, humanize.IBytes(uint64(free)), humanize.IBytes(uint64(all)), humanize.IBytes(uint64(bytes)))
	next := "free disk space or enlarge the disk; a shorter --retention shrinks the database over time"
	switch {
	case free < space.Reserve():
		d.add("disk", stateFail, next, "%s: new jobs are refused", what)
	case free < min(all/10, 1<<30):
		d.add("disk", stateWarn, next, "%s", what)
	default:
		d.add("disk", stateOK, "", "%s", what)
	}
}

// aws checks the permissions that a fleet of EC2 instances needs.
func (d *doctor) aws(c *cli.Context) {
	if kind := c.Generic("fleet").(*choice).value; kind != "ec2" {
		d.add("AWS", stateSkip, "", "--fleet is %s: no permissions are needed", kind)
		return
	}
	image, subnets, types := c.String("ami"), c.StringSlice("subnets"), c.StringSlice("types")
	if image == "" || len(subnets) == 0 || len(types) == 0 || d.cluster == "" {
		d.add("AWS", stateWarn, "give --cluster, --ami, --subnets and --types as the node has them; the node logs those that it chose itself", "the permissions were not checked")
		return
	}
	id, zone, _ := strings.Cut(subnets[0], "=")
	ctx, cancel := context.WithTimeout(c.Context, 10*d.timeout)
	defer cancel()
	a, err := awscloud.New(ctx, awscloud.Config{Cluster: d.cluster, Image: image, SecurityGroup: c.String("worker-sg")})
	if err != nil {
		d.add("AWS", stateFail, "set AWS_REGION, and attach a role to the instance", "%v", err)
		return
	}
	r := ec2.Request{Slot: ec2.Slot{Offer: ec2.Offer{Type: types[0], Subnet: id, Zone: zone, Spot: c.Bool("spot")}}}
	for _, right := range a.Permissions(ctx, r) {
		switch {
		case right.Err == nil:
			d.add("AWS", stateOK, "", "may %s: %s", right.Action, right.Note)
		case right.FreePlan:
			d.add("AWS", stateFail, ec2.FreePlanAdvice, "the account is on the Free plan, which excludes %s", r.Type)
		case right.Denied:
			d.add("AWS", stateFail, "allow "+right.Action+" in the role of the nodes; 'scripts/setup.sh' creates such a role", "may not %s: %v", right.Action, right.Err)
		default:
			d.add("AWS", stateFail, "correct the setting named in the error, or wait if EC2 does not answer", "%s failed: %v", right.Action, right.Err)
		}
	}
}
