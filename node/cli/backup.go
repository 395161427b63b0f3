package cli

import (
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
		Usage: "copy a node's database into one file, also while it is in use",
		Description: "Run it where the data folder is. The copy holds the database as it was when the backup\n" +
			"began, with the inputs and outputs of its jobs and a checksum; the node keeps running.\n" +
			"It contains no keys and no tokens, so back up the folder of 'workmanager init' too. Jobs\n" +
			"purged later remain in the backup.\n\n" +
			"Inputs and outputs that the disk has lost are listed: the backup is made without them,\n" +
			"complete backups are deleted only for space, and the exit code is 1.",
		Flags: []cli.Flag{
			dataDirFlag("`FOLDER` of the node's database"),
			&cli.StringFlag{Name: "out", Usage: "`FILE` to create, or an existing folder, in which the file is named after node and time"},
			&cli.IntFlag{Name: "keep", Usage: "in a folder, keep the newest `N` backups of this database; 0 keeps all"},
			&cli.GenericFlag{Name: "max-bytes", Usage: "in a folder, delete the oldest backups of this database until all fit in `SIZE`", Value: &size{}, DefaultText: "with --keep, half of the node's free space"},
			reportFlag(),
		},
		Action: p.backup,
		Subcommands: []*cli.Command{{
			Name: "verify", Usage: "check a backup: its checksums, and the integrity of the database in it", ArgsUsage: "FILE",
			Flags: []cli.Flag{reportFlag()}, Action: p.backupVerify,
		}},
	}
}

func (p *program) restoreCommand() *cli.Command {
	return &cli.Command{
		Name:  "restore",
		Usage: "restore a data folder from a backup",
		Description: "The folder must be empty or missing. Start the node of the same name on it: it copies\n" +
			"from its peer all changes since the backup.",
		ArgsUsage: "FILE",
		Flags: []cli.Flag{
			dataDirFlag("`FOLDER` to make"),
			reportFlag(),
		},
		Action: p.restore,
	}
}

// kept describes a backup in the output.
type kept struct {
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
	// Inputs and outputs that are files: those in the backup, and those that it lacks.
	Contents     int64 `json:"contents"`
	ContentBytes int64 `json:"content_bytes"`
	Lacking      int64 `json:"lacking"`
}

func keptOf(file, dir string, b node.BackupInfo) kept {
	return kept{file, dir, b.Node, b.MadeAt, b.Schema, b.Jobs, b.Open, b.Results, b.Bytes, b.SHA256, b.Contents, b.ContentBytes, b.Lacking}
}

func (k kept) String() string {
	s := fmt.Sprintf("node %s at %s: %s, %s of them open, %s, %s", k.Node, k.MadeAt.Format(time.RFC3339),
		jobs.Plural(k.Jobs, "job"), jobs.Commas(k.Open), jobs.Plural(k.Results, "result"), humanize.IBytes(uint64(k.Bytes)))
	if k.Contents > 0 {
		s += fmt.Sprintf(" with %s of inputs and outputs", jobs.Plural(k.Contents, "file"))
	}
	if k.Lacking > 0 {
		s += fmt.Sprintf(", without %s that the disk had lost", jobs.Plural(k.Lacking, "file"))
	}
	return s
}

func (p *program) backup(c *cli.Context) error {
	if c.String("out") == "" {
		return usagef("--out FILE is missing: the file to create")
	}
	rotation := node.Rotation{Keep: c.Int("keep"), MaxBytes: c.Generic("max-bytes").(*size).n}
	file, info, err := node.BackupAndRotate(c.Context, c.String("data-dir"), c.String("out"), rotation, time.Now())
	if file == "" {
		return err
	}
	return errors.Join(p.printKept(c, "", keptOf(file, "", info)), err)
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
	return p.printKept(c, "whole: ", keptOf(file, "", info))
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
	err = p.printKept(c, "restored to "+dir+": ", keptOf(file, dir, info))
	if err == nil {
		p.say("start it as node %s with --data-dir %s", info.Node, dir)
	}
	return err
}

func oneFile(c *cli.Context) (string, error) {
	if c.NArg() != 1 {
		return "", usagef("%s needs one FILE, a backup: %d given", strings.TrimPrefix(c.Command.HelpName, c.App.HelpName+" "), c.NArg())
	}
	return c.Args().First(), nil
}

func (p *program) printKept(c *cli.Context, what string, k kept) error {
	if f := format(c); f != formatTable {
		return p.printJSON(f, k)
	}
	if what == "" {
		what = k.File + ": "
	}
	_, err := fmt.Fprintf(p.stdout, "%s%v\n", what, k)
	return err
}
