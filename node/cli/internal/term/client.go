package term

import (
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/lib/textfile"
	"workmanager/web/client"
	"workmanager/web/client/workloop"
)

const DefaultNode = "http://127.0.0.1:5000"

// WorkerHeartbeat is how often a remote worker renews its leases, which last for 7 s.
const WorkerHeartbeat = 2 * time.Second

func NodeFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "node", Usage: "`URL` of a node; give both nodes of a pair for failover", Category: GroupClient,
		Value: cli.NewStringSlice(DefaultNode),
	}
}

// Nodes returns the URLs in --node, which may be separated by commas or white space.
func Nodes(c *cli.Context) []string {
	given := c.StringSlice("node")
	if urls := workloop.SplitURLs(given); len(urls) > 0 {
		return urls
	}
	return given
}

// IsClientCommand reports whether a command is a client of nodes.
func IsClientCommand(c *cli.Command) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool {
		s, ok := f.(*cli.StringSliceFlag)
		return ok && s.Name == "node" && s.Category == GroupClient
	})
}

// CredentialFlags are for nodes that require authentication.
func CredentialFlags() []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "token", Usage: "authenticate with `TOKEN`, or read it from @FILE; the environment variable hides it from other users", Category: GroupClient, Value: &Secret{}, DefaultText: "none"},
		&cli.StringFlag{Name: "ca", Usage: "verify https nodes with the CA certificate in `FILE` (ca.crt)", Category: GroupClient},
	}
}

func NewClient(c *cli.Context, urls []string) *client.Client {
	token := c.Generic("token").(*Secret)
	return &client.Client{URLs: urls, Token: token.Text, RenewToken: token.renew(), CAFile: c.String("ca"), CACopy: CACopy(c)}
}

// CACopy returns the certificate in CADataVariable as PEM. It returns nil if there is none, or
// if --ca names a different file than the environment does.
func CACopy(c *cli.Context) []byte {
	der, err := base64.StdEncoding.DecodeString(os.Getenv(CADataVariable))
	if err != nil || len(der) == 0 || c.String("ca") != os.Getenv(EnvPrefix+"CA") {
		return nil
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// NodeArg returns the --node argument that a suggested command needs to reach the same node, or ""
// if it needs none.
func NodeArg(c *cli.Context) string {
	nodes := Nodes(c)
	if len(nodes) == 0 || nodes[0] == DefaultNode || os.Getenv(EnvPrefix+"NODE") == strings.Join(nodes, ",") {
		return ""
	}
	if u, err := url.Parse(nodes[0]); err == nil && u.User != nil { // never print a password
		return ""
	}
	return " --node " + ShellLine(nodes[0])
}

// Secret is a flag value that holds a token. The token is never printed, even as a default.
type Secret struct {
	Text string
	file string // set if the token was read from a file
}

func (v *Secret) Set(s string) error {
	problem := "invalid token"
	s = strings.TrimPrefix(s, "\uFEFF")
	name, ok := strings.CutPrefix(Unquote(s), "@")
	if ok {
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		s, problem = string(textfile.Decode(b)), name+" does not contain a token"
		if strings.TrimSpace(s) == "" {
			return fmt.Errorf("%s is empty; want a token", name)
		}
	}
	s = Unquote(s)
	if !ok && !strings.HasPrefix(s, "wm_") {
		if _, err := os.Stat(s); err == nil && s != "" {
			return fmt.Errorf("%s is a file; use @%s to read the token from it", s, s)
		}
	}
	if strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) { // not valid in an HTTP header
		return errors.New(problem + "; want a single word that begins with wm_")
	}
	v.Text, v.file = s, ""
	if ok {
		v.file = name
	}
	return nil
}

func (v *Secret) String() string { return "" }

// renew returns a function that rereads the token file, or nil if the token was given directly.
func (v *Secret) renew() func() (string, error) {
	if v.file == "" {
		return nil
	}
	return func() (string, error) {
		var fresh Secret
		err := fresh.Set("@" + v.file)
		return fresh.Text, err
	}
}

// PrivateAddress is the value of --node that selects the private node: a single node without tokens that
// lists one user's local runs. That node runs inside the first workmanager process that needs it.
const PrivateAddress = "@own"

func IsPrivateNodeSelected(c *cli.Context) bool {
	return slices.Equal(c.StringSlice("node"), []string{PrivateAddress})
}

// PrivateNode is the node that PrivateAddress selects.
type PrivateNode interface {
	Client(*cli.Context) *client.Client
}

// SelectedClient returns the client for the nodes that --node names.
func SelectedClient(c *cli.Context, private PrivateNode) *client.Client {
	if IsPrivateNodeSelected(c) {
		return private.Client(c)
	}
	return NewClient(c, Nodes(c))
}
