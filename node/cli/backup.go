package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node"
)

func dataDirFlag(usage string) cli.Flag {
	return &cli.StringFlag{Name: "data-dir", Usage: usage, Value: node.Default().DataDir}
}

func (p *program) backupCommand() *cli.Command {
	return &cli.Command{
		Name:  "backup",
		Usage: "back up a node's database to a file, even while the node is running",
		Description: "Run this command on the node's machine. The backup is a consistent snapshot of the\n" +
			"database, with the inputs and outputs of its jobs and a checksum. It contains no keys\n" +
			"or tokens, so also back up the directory created by 'workmanager init'. Jobs that are\n" +
			"purged later remain in the backup.\n\n" +
			"If inputs or outputs are missing from the disk, the command lists them, writes the backup\n" +
			"without them and exits with 1. Complete backups are then deleted only to free space.",
		Flags: []cli.Flag{
			dataDirFlag("the node's data directory `DIR`"),
			&cli.StringFlag{Name: "out", Usage: "write the backup to `FILE`; in an existing directory, the file is named after the node and the time"},
			&cli.IntFlag{Name: "keep", Usage: "if --out is a directory, keep the newest `N` backups of this database; 0 keeps all"},
			&cli.GenericFlag{Name: "max-bytes", Usage: "if --out is a directory, delete the oldest backups of this database until the rest fit in `SIZE`", Value: &size{}, DefaultText: "with --keep, half of the node's free space"},
			reportFlag(),
		},
		Action: p.backup,
		Subcommands: []*cli.Command{{
			Name: "verify", Usage: "verify a backup's checksums and database integrity", ArgsUsage: "FILE",
			Flags: []cli.Flag{reportFlag()}, Action: p.backupVerify,
		}},
	}
}

func (p *program) restoreCommand() *cli.Command {
	return &cli.Command{
		Name:  "restore",
		Usage: "restore a data directory from a backup",
		Description: "The directory must be empty or not exist. Start the node on it under its original name;\n" +
			"the node then copies all changes since the backup from its peer.",
		ArgsUsage: "FILE",
		Flags: []cli.Flag{
			dataDirFlag("create the data directory `DIR`"),
			reportFlag(),
		},
		Action: p.restore,
	}
}

// backupReport describes a backup in the output.
type backupReport struct {
	File    string    `json:"file"`
	DataDir string    `json:"data_dir,omitempty"`
	Node    string    `json:"node"`
	MadeAt  time.Time `json:"made_at"`
	Schema  int       `json:"schema"`
	Jobs    int64     `json:"jobs"`
	Open    int64     `json:"open"`
	Results int64     `json:"results"`
	Bytes   int64     `json:"bytes"`
	SHA256  string    `json:"sha256"`
	// The number and size of the blobs in the backup, and the number of missing blobs.
	Contents     int64 `json:"contents"`
	ContentBytes int64 `json:"content_bytes"`
	Lacking      int64 `json:"lacking"`
}

func newBackupReport(file, dir string, b node.BackupInfo) backupReport {
	return backupReport{file, dir, b.Node, b.MadeAt, b.Schema, b.Jobs, b.Open, b.Results, b.Bytes, b.SHA256, b.Contents, b.ContentBytes, b.Lacking}
}

func (k backupReport) String() string {
	s := fmt.Sprintf("node %s at %s: %s (%s open), %s, %s", k.Node, k.MadeAt.Format(time.RFC3339),
		jobs.Plural(k.Jobs, "job"), jobs.Commas(k.Open), jobs.Plural(k.Results, "result"), humanize.IBytes(uint64(k.Bytes)))
	if k.Contents > 0 {
		s += fmt.Sprintf(", including %s", jobs.Plural(k.Contents, "blob"))
	}
	if k.Lacking > 0 {
		s += fmt.Sprintf(", without %s missing from the disk", jobs.Plural(k.Lacking, "blob"))
	}
	return s
}

func (p *program) backup(c *cli.Context) error {
	if c.String("out") == "" {
		return usagef("--out FILE is required")
	}
	rotation := node.Rotation{Keep: c.Int("keep"), MaxBytes: c.Generic("max-bytes").(*size).n}
	file, info, err := node.BackupAndRotate(c.Context, c.String("data-dir"), c.String("out"), rotation, time.Now())
	if file == "" {
		return err
	}
	return errors.Join(p.printBackup(c, "", newBackupReport(file, "", info)), err)
}

func (p *program) backupVerify(c *cli.Context) error {
	file, err := oneFile(c)
	if err != nil {
		return err
	}
	info, err := node.CheckBackup(c.Context, file)
	if err != nil {
		return err
	}
	return p.printBackup(c, "ok: ", newBackupReport(file, "", info))
}

func (p *program) restore(c *cli.Context) error {
	file, err := oneFile(c)
	if err != nil {
		return err
	}
	dir := c.String("data-dir")
	info, err := node.Restore(c.Context, file, dir)
	if err != nil {
		return err
	}
	err = p.printBackup(c, "restored to "+dir+": ", newBackupReport(file, dir, info))
	if err == nil {
		p.say("start the node with --name %s --data-dir %s", info.Node, dir)
	}
	return err
}

func oneFile(c *cli.Context) (string, error) {
	if c.NArg() != 1 {
		return "", usagef("%s needs one backup FILE, got %d arguments", strings.TrimPrefix(c.Command.HelpName, c.App.HelpName+" "), c.NArg())
	}
	return c.Args().First(), nil
}

func (p *program) printBackup(c *cli.Context, prefix string, k backupReport) error {
	if f := format(c); f != formatTable {
		return p.printJSON(f, k)
	}
	_, err := fmt.Fprintf(p.stdout, "%s%v\n", cmp.Or(prefix, k.File+": "), k)
	return err
}
