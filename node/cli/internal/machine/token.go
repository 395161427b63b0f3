package machine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/service/keys"
)

func TokenCommand(ui *term.Terminal) *cli.Command {
	keysFlag := func() cli.Flag {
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
					keysFlag(),
					&cli.GenericFlag{Name: "role", Usage: "`ROLE`: " + strings.Join(keys.Roles, ", ") + "; a worker's token can only enrol workers, and a monitor's can only read status and metrics", Value: &term.Choice{Value: keys.Client, Of: keys.Roles}},
					&cli.StringFlag{Name: "name", Usage: "`NAME` of the client, operator, worker or monitor"},
					&cli.StringFlag{Name: "worker", Usage: "restrict a worker token to the worker `NAME`; a trailing '*' matches any suffix", DefaultText: "any"},
					&cli.StringSliceFlag{Name: "serves", Usage: "let a client token lease every client's jobs of `KIND`; repeat it, or separate kinds with commas"},
					&cli.DurationFlag{Name: "ttl", Usage: "expire after `DURATION`", DefaultText: "never"},
					term.OutputFlag(term.FormatID, term.FormatTable, term.FormatJSON, term.FormatJSONL),
				},
				Action: term.WithoutArgs(ui.Action(tokenCreate)),
			},
			{
				Name:   "ls",
				Usage:  "list the tokens, without their secrets",
				Flags:  []cli.Flag{keysFlag(), term.ListFlag()},
				Action: term.WithoutArgs(ui.Action(tokenList)),
			},
			{
				Name:  "revoke",
				Usage: "revoke tokens and the worker credentials issued for them",
				Description: "A client's jobs stay. Its schedules submit no jobs while it has no token. An operator\n" +
					"removes those with 'workmanager schedule rm --owner CLIENT NAME'.",
				ArgsUsage: "ID...",
				Flags:     []cli.Flag{keysFlag(), term.ListFlag()},
				Action:    ui.Action(tokenRevoke),
			},
		},
	}
}

func keysDir(c *cli.Context) (string, error) {
	if dir := c.String("keys"); dir != "" {
		return dir, checkKeysDir(dir)
	}
	return "", term.Usagef("--keys DIR is required: the directory created by 'workmanager init', or one node's subdirectory")
}

// checkKeysDir returns an error if the key directory does not exist.
func checkKeysDir(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return &term.Failure{Exit: term.ExitFailed, Code: "failed", Err: fmt.Errorf("--keys %s: no such directory", dir),
			Hint: "'workmanager init --out DIR --node a=HOST --node b=HOST' creates the keys for a pair"}
	}
	return nil
}

func tokenCreate(c *cli.Context, ui *term.Terminal) error {
	dir, err := keysDir(c)
	if err != nil {
		return err
	}
	if c.String("name") == "" {
		return term.Usagef("--name NAME is required: the owner of the token")
	}
	if c.IsSet("ttl") && c.Duration("ttl") == 0 {
		return term.Usagef("--ttl must be positive; omit it for a token that never expires")
	}
	if role := c.Generic("role").(*term.Choice).Value; c.String("worker") != "" && role != keys.Worker {
		return term.Usagef("--worker %s needs --role %s: %s tokens cannot enrol workers", c.String("worker"), keys.Worker, role)
	}
	kinds, err := term.ServedKinds(c)
	if err != nil {
		return err
	}
	if role := c.Generic("role").(*term.Choice).Value; len(kinds) > 0 && role != keys.Client {
		return term.Usagef("--serves needs --role %s, not --role %s", keys.Client, role)
	}

	t, text, err := keys.CreateToken(dir, c.Generic("role").(*term.Choice).Value, c.String("name"), c.Duration("ttl"), time.Now(), keys.ForWorker(c.String("worker")), keys.Serving(kinds))
	if err != nil {
		return err
	}

	ui.RestrictStdout()
	if err := printToken(ui.Stdout, term.Format(c), t, text); err != nil {
		return lostTokenError(err, "remove it with "+term.ShellLine("workmanager", "token", "revoke", "--keys", dir, t.ID))
	}
	return nil
}

// lostTokenError is the error for a token that is stored, but whose secret could not be printed.
func lostTokenError(err error, hint string) error {
	return &term.Failure{Exit: term.ExitFailed, Code: "failed", Err: fmt.Errorf("cannot print a new token: %w", err), Hint: hint}
}

func printToken(stdout io.Writer, format string, t keys.Token, text string) error {
	switch format {
	case term.FormatJSON, term.FormatJSONL:
		return term.PrintJSON(stdout, format, struct {
			keys.Token
			Text string `json:"token"`
		}{t, text})
	case term.FormatTable:
		return term.PrintTable(stdout, []string{"ID", "ROLE", "NAME", "TOKEN"}, [][]any{{t.ID, t.Role, t.Name, text}})
	}
	_, err := fmt.Fprintln(stdout, text)
	return err
}

func tokenList(c *cli.Context, ui *term.Terminal) error {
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
			ui.Say("token %s is not in %s", t.ID, strings.Join(in, ", "))
		}
	}

	switch f := term.Format(c); f {
	case term.FormatJSON:
		return term.PrintJSON(ui.Stdout, f, map[string]any{"tokens": list})
	case term.FormatJSONL, term.FormatID:
		return term.PrintLines(ui.Stdout, f, list, func(t keys.Token) string { return t.ID })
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

	return term.PrintTable(ui.Stdout, []string{"ID", "ROLE", "NAME", "CREATED", "EXPIRES"}, rows)
}

func tokenRevoke(c *cli.Context, ui *term.Terminal) error {
	dir, err := keysDir(c)
	if err != nil {
		return err
	}
	ids := term.ListArgs(c)
	if len(ids) == 0 {
		return term.Usagef("revoke needs token IDs; 'workmanager token ls' lists them")
	}

	var errs []error
	f, revoked := term.Format(c), []string{}
	for _, id := range ids {
		if strings.HasPrefix(id, "wm_") { // the user gave a whole token: keep only its ID, so that the secret is never printed
			if parts := strings.SplitN(id, "_", 4); len(parts) == 4 {
				id = parts[2]
			}
		}

		err := keys.RevokeToken(dir, id)
		if errors.Is(err, keys.ErrNoToken) {
			err = &term.Failure{Exit: term.ExitNotFound, Code: "not_found", Err: err, Hint: "'workmanager token ls' lists them"}
		}
		if err == nil {
			revoked = append(revoked, id)
			if f == term.FormatTable {
				ui.Say("token %s is revoked", id)
			}
		}
		errs = append(errs, err)
	}

	switch f {
	case term.FormatJSON, term.FormatJSONL:
		errs = append(errs, term.PrintJSON(ui.Stdout, f, map[string][]string{"revoked": revoked}))
	case term.FormatID:
		for _, id := range revoked {
			fmt.Fprintln(ui.Stdout, id)
		}
	}
	return errors.Join(errs...)
}
