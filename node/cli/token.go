package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/keys"
)

func (p *program) tokenCommand() *cli.Command {
	where := func() cli.Flag {
		return &cli.StringFlag{Name: "keys", Usage: "the `DIR` created by 'workmanager init', or one node's subdirectory"}
	}
	return &cli.Command{
		Name:  "token",
		Usage: "create, list and revoke tokens",
		Subcommands: []*cli.Command{
			{
				Name:  "create",
				Usage: "create a token and print it; it cannot be shown again",
				Description: "The token is added to tokens.json of every node in --keys. A running node that uses this\n" +
					"directory loads it within seconds; otherwise copy the file to the nodes.",
				Flags: []cli.Flag{
					where(),
					&cli.GenericFlag{Name: "role", Usage: "`ROLE`: " + strings.Join(keys.Roles, ", ") + "; a worker's token can only enrol workers", Value: &choice{keys.Client, keys.Roles}},
					&cli.StringFlag{Name: "name", Usage: "`NAME` of the client, operator or worker"},
					&cli.StringFlag{Name: "worker", Usage: "restrict a worker token to the worker `NAME`; a trailing '*' matches any suffix", DefaultText: "any"},
					&cli.StringSliceFlag{Name: "serves", Usage: "let a client token lease every client's jobs of `KIND`; repeat it, or separate kinds with commas"},
					&cli.DurationFlag{Name: "ttl", Usage: "expire after `DURATION`", DefaultText: "never"},
					outputFlag(formatID, formatTable, formatJSON, formatJSONL),
				},
				Action: withoutArgs(p.tokenCreate),
			},
			{
				Name:   "ls",
				Usage:  "list the tokens, without their secrets",
				Flags:  []cli.Flag{where(), listFlag()},
				Action: withoutArgs(p.tokenList),
			},
			{
				Name:      "revoke",
				Usage:     "revoke tokens and the worker credentials issued for them",
				ArgsUsage: "ID...",
				Flags:     []cli.Flag{where(), listFlag()},
				Action:    p.tokenRevoke,
			},
		},
	}
}

func keysDir(c *cli.Context) (string, error) {
	if dir := c.String("keys"); dir != "" {
		return dir, checkKeysDir(dir)
	}
	return "", usagef("--keys DIR is required: the directory created by 'workmanager init', or one node's subdirectory")
}

// checkKeysDir returns an error if the key directory does not exist.
func checkKeysDir(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return &failure{exit: exitFailed, code: "failed", err: fmt.Errorf("--keys %s: no such directory", dir),
			hint: "'workmanager init --out DIR --node a=HOST --node b=HOST' creates the keys for a pair"}
	}
	return nil
}

func (p *program) tokenCreate(c *cli.Context) error {
	dir, err := keysDir(c)
	if err != nil {
		return err
	}
	if c.String("name") == "" {
		return usagef("--name NAME is required: the owner of the token")
	}
	if c.IsSet("ttl") && c.Duration("ttl") == 0 {
		return usagef("--ttl must be positive; omit it for a token that never expires")
	}
	if role := c.Generic("role").(*choice).value; c.String("worker") != "" && role != keys.Worker {
		return usagef("--worker %s needs --role %s: %s tokens cannot enrol workers", c.String("worker"), keys.Worker, role)
	}
	kinds, err := servedKinds(c)
	if err != nil {
		return err
	}
	t, text, err := keys.CreateToken(dir, c.Generic("role").(*choice).value, c.String("name"), c.Duration("ttl"), time.Now(), keys.ForWorker(c.String("worker")), keys.Serving(kinds))
	if err != nil {
		return err
	}
	switch f := format(c); f {
	case formatJSON, formatJSONL:
		return p.printJSON(f, struct {
			keys.Token
			Text string `json:"token"`
		}{t, text})
	case formatTable:
		return p.printTable([]string{"ID", "ROLE", "NAME", "TOKEN"}, [][]any{{t.ID, t.Role, t.Name, text}})
	}
	fmt.Fprintln(p.stdout, text)
	return nil
}

// servedKinds returns the kinds of --serves.
func servedKinds(c *cli.Context) ([]string, error) {
	var kinds []string
	for _, list := range c.StringSlice("serves") {
		for kind := range strings.SplitSeq(list, ",") {
			kind = strings.TrimSpace(kind)
			if err := jobs.CheckKind("query", kind); err != nil {
				return nil, usagef("--serves: %v", err)
			}
			kinds = append(kinds, kind)
		}
	}
	if role := c.Generic("role").(*choice).value; len(kinds) > 0 && role != keys.Client {
		return nil, usagef("--serves needs --role %s, not --role %s", keys.Client, role)
	}
	return kinds, nil
}

func (p *program) tokenList(c *cli.Context) error {
	dir, err := keysDir(c)
	if err != nil {
		return err
	}
	list, missing, err := keys.ListTokens(dir)
	if err != nil {
		return err
	}
	for _, t := range list {
		if in := missing[t.ID]; len(in) > 0 {
			p.say("token %s is not in %s", t.ID, strings.Join(in, ", "))
		}
	}
	switch f := format(c); f {
	case formatJSON:
		return p.printJSON(f, map[string]any{"tokens": list})
	case formatJSONL, formatID:
		return printLines(p.stdout, f, list, func(t keys.Token) string { return t.ID })
	}
	rows := make([][]any, len(list))
	for i, t := range list {
		ends := "never"
		if t.ExpiresAt != nil {
			if ends = t.ExpiresAt.Local().Format(time.DateTime); time.Now().After(*t.ExpiresAt) {
				ends = "expired"
			}
		}
		name := t.Name
		if t.Worker != "" {
			name += " (worker " + t.Worker + ")"
		}
		if len(t.Serves) > 0 {
			name += " (serves " + strings.Join(t.Serves, ", ") + ")"
		}
		rows[i] = []any{t.ID, t.Role, name, t.CreatedAt.Local().Format(time.DateTime), ends}
	}
	return p.printTable([]string{"ID", "ROLE", "NAME", "CREATED", "EXPIRES"}, rows)
}

func (p *program) tokenRevoke(c *cli.Context) error {
	dir, err := keysDir(c)
	if err != nil {
		return err
	}
	ids := listArgs(c)
	if len(ids) == 0 {
		return usagef("revoke needs token IDs; 'workmanager token ls' lists them")
	}
	var errs []error
	f, revoked := format(c), []string{}
	for _, id := range ids {
		if strings.HasPrefix(id, "wm_") { // a whole token: never echo the secret
			if parts := strings.SplitN(id, "_", 4); len(parts) == 4 {
				id = parts[2]
			}
		}
		err := keys.RevokeToken(dir, id)
		if errors.Is(err, keys.ErrNoToken) {
			err = &failure{exit: exitNotFound, code: "not_found", err: err, hint: "'workmanager token ls' lists them"}
		}
		if err == nil {
			revoked = append(revoked, id)
			if f == formatTable {
				p.say("token %s is revoked", id)
			}
		}
		errs = append(errs, err)
	}
	switch f {
	case formatJSON, formatJSONL:
		errs = append(errs, p.printJSON(f, map[string][]string{"revoked": revoked}))
	case formatID:
		for _, id := range revoked {
			fmt.Fprintln(p.stdout, id)
		}
	}
	return errors.Join(errs...)
}
