package machine

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/cli/internal/term"
	"workmanager/node/service/keys"
)

const (
	apiPort    = 5000
	gossipPort = 7946
)

func InitCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:  "init",
		Usage: "create the certificates, gossip key and tokens for a pair of nodes",
		Description: "Creates one directory per node, to be copied to that node, and client.env for clients.\n" +
			"Tokens are printed once; only their hashes are stored. ca.key signs certificates, so\n" +
			"keep it off the nodes.\n\n" +
			"--renew issues new certificates from the same CA, for all nodes or those named with\n" +
			"--node. A running node loads them within seconds. The hosts of --node replace\n" +
			"the old ones, but IP addresses alone keep the old DNS names. To drop those, add localhost.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "out", Usage: "create the keys in `DIR`, which must be empty or not exist"},
			&cli.StringSliceFlag{Name: "node", Usage: "a node's name and the addresses that clients use, as `NAME=HOST[,HOST]`; give once per node",
				EnvVars: []string{"WORKMANAGER_INIT_NODE"}}, // WORKMANAGER_NODE holds URLs and is set by client.env
			&cli.BoolFlag{Name: "renew", Usage: "renew the node certificates in --out", DisableDefaultText: true},
			&cli.DurationFlag{Name: "valid", Usage: "node certificates expire after `DURATION`; the CA expires after ten years", Value: keys.NodeTTL},
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(ui.Action(runInit)),
	}
}

func runInit(c *cli.Context, ui *term.Terminal) error {
	dir, ttl := c.String("out"), c.Duration("valid")
	if dir == "" {
		return term.Usagef("--out DIR is required: the directory for the keys")
	}
	if ttl <= 0 {
		return term.Usagef("--valid must be positive: %s given", ttl)
	}
	hosts, err := parseHosts(c.StringSlice("node"))
	if err != nil {
		return err
	}

	if c.Bool("renew") {
		renewed, err := keys.Renew(dir, hosts, ttl, time.Now())
		if f := term.Format(c); f != term.FormatTable && err == nil {
			type cert struct {
				Certificate string    `json:"certificate"`
				ExpiresAt   time.Time `json:"expires_at"`
			}
			out := []cert{}
			for _, nodeDir := range renewed {
				out = append(out, cert{filepath.Join(nodeDir, keys.CertFile), time.Now().Add(ttl).UTC().Truncate(time.Second)})
			}
			return term.PrintJSON(ui.Stdout, f, map[string]any{"renewed": out})
		}
		for _, nodeDir := range renewed {
			fmt.Fprintf(ui.Stdout, "renewed: %s, valid until %s\n", filepath.Join(nodeDir, keys.CertFile), time.Now().Add(ttl).UTC().Format(time.DateOnly))
		}
		if err == nil {
			ui.Say("copy each node.crt and node.key to its node, which loads them within seconds; no restart is needed")
		}
		return err
	}

	if len(hosts) == 0 {
		return term.Usagef("--node NAME=HOST is required, once for each node")
	}
	for _, h := range hosts {
		if net.ParseIP(h.Hosts[0]).IsUnspecified() { // the peer and the clients connect to the first host
			return term.Usagef("--node %s=%s: want the address at which others reach the node, such as %[1]s=10.0.0.1", h.Node, h.Hosts[0])
		}
	}

	made, err := keys.Init(dir, hosts, ttl, time.Now(), func(made keys.Made) string { return clientEnv(dir, hosts, made) })
	if errors.Is(err, keys.ErrExists) {
		return &term.Failure{Exit: term.ExitFailed, Code: "exists", Err: err, Hint: "use --renew to renew the certificates, or 'workmanager token' to manage the tokens"}
	}
	if err != nil {
		return err
	}

	ui.RestrictStdout()
	if err := printKeys(ui, term.Format(c), dir, hosts, made); err != nil {
		return lostTokenError(err, "delete the new keys in "+term.ShellLine(dir)+", and repeat the command")
	}
	return nil
}

// printKeys prints the new tokens, and how to use the keys in dir.
func printKeys(ui *term.Terminal, format, dir string, hosts []keys.Host, made keys.Made) error {
	if format != term.FormatTable {
		return term.PrintJSON(ui.Stdout, format, made)
	}

	fmt.Fprintf(ui.Stdout, "CA certificate: %s, %s\n", filepath.Join(dir, keys.CAFile), made.Fingerprint)
	fmt.Fprintf(ui.Stdout, "CA key (signs new certificates; keep it off the nodes): %s\n\n", filepath.Join(dir, keys.CAKeyFile))
	for _, h := range hosts {
		if addr := hostnameLoopback(h.Hosts[0], os.Hostname, net.LookupHost); addr != "" {
			ui.Say("%s resolves to %s on this machine, which other machines cannot reach; use the address of node %s, or remove the name from that line of /etc/hosts", h.Hosts[0], addr, h.Node)
		}
		fmt.Fprintf(ui.Stdout, "Copy %s to node %s and start it there:\n  %s\n", made.Folders[h.Node], h.Node, startCommand(h, hosts, made.Folders[h.Node]))
	}
	fmt.Fprintf(ui.Stdout, "\nTo use the command line from this machine:\n  set -a; . %s; set +a; workmanager status\n", filepath.Join(dir, keys.EnvFile))
	fmt.Fprintf(ui.Stdout, "\nTokens (shown only once):\n")
	for _, role := range keys.InitRoles {
		if _, err := fmt.Fprintf(ui.Stdout, "  %-8s %s\n", role, made.Tokens[role]); err != nil {
			return err
		}
	}
	return nil
}

// parseHosts parses NAME=HOST[,HOST]. urfave/cli has already split the values at commas, so an
// element without a name is another host of the preceding node.
func parseHosts(list []string) ([]keys.Host, error) {
	if len(list) == 1 && list[0] == "" { // an empty environment variable
		return nil, nil
	}
	var out []keys.Host
	for _, s := range list {
		name, host, named := strings.Cut(s, "=")
		if !named {
			name, host = "", s
		}
		host = strings.Trim(host, "[] ")
		if host == "" || strings.ContainsAny(host, "/ ") || named && name == "" || !named && len(out) == 0 {
			return nil, term.Usagef("--node %s: want NAME=HOST, such as a=10.0.0.1", s)
		}
		if h, _, err := net.SplitHostPort(host); err == nil {
			return nil, term.Usagef("--node %s: omit the port: %s", s, h)
		}
		if name := strings.TrimSuffix(host, "."); net.ParseIP(host) == nil && strings.Trim(name[strings.LastIndexByte(name, '.')+1:], "0123456789") == "" { // a hostname never ends in a numeric label
			return nil, term.Usagef("--node %s: invalid IP address %s; example: 10.0.0.1", s, host)
		}
		if named {
			if slices.ContainsFunc(out, func(h keys.Host) bool { return h.Node == name }) {
				return nil, term.Usagef("--node %s: node %s is named twice", s, name)
			}
			out = append(out, keys.Host{Node: name})
		}
		out[len(out)-1].Hosts = append(out[len(out)-1].Hosts, host)
	}
	return out, nil
}

// shellSafePath matches a path that needs no shell quoting.
var shellSafePath = lazyregexp.New(`^[A-Za-z0-9_./@%+=:,-]+$`)

// clientEnv returns the content of client.env.
func clientEnv(dir string, hosts []keys.Host, made keys.Made) string {
	ca := filepath.Join(dir, keys.CAFile)
	if abs, err := filepath.Abs(ca); err == nil {
		ca = abs
	}
	var urls []string
	for _, h := range hosts {
		urls = append(urls, "https://"+addrsOf(h, hosts).api)
	}
	if !shellSafePath.MatchString(ca) { // quote only if needed: docker's --env-file keeps the quotes
		ca = "'" + strings.ReplaceAll(ca, "'", `'\''`) + "'"
	}
	return fmt.Sprintf("# for the command line: set -a; . ./%s; set +a\nWORKMANAGER_NODE=%s\nWORKMANAGER_CA=%s\nWORKMANAGER_TOKEN=%s\n%s=%s\n",
		keys.EnvFile, strings.Join(urls, ","), ca, made.Tokens[keys.Client], term.CADataVariable, base64.StdEncoding.EncodeToString(made.CA))
}

// nodeAddrs holds the addresses of a node.
type nodeAddrs struct {
	api, gossip string
	hasOwnHost  bool // no other node has the same host
}

// addrsOf returns the addresses of node h. Nodes on the same host get different ports.
func addrsOf(h keys.Host, all []keys.Host) nodeAddrs {
	address := func(h keys.Host) string {
		if strings.EqualFold(h.Hosts[0], "localhost") {
			return "127.0.0.1"
		}
		return strings.ToLower(h.Hosts[0])
	}
	// before counts the nodes on the same host that precede h in all; passed is set once the loop has reached h.
	p, before, passed := nodeAddrs{hasOwnHost: true}, 0, false
	for _, other := range all {
		passed = passed || other.Node == h.Node
		if other.Node == h.Node || address(other) != address(h) {
			continue
		}
		p.hasOwnHost = false
		if !passed {
			before++
		}
	}
	p.api = net.JoinHostPort(h.Hosts[0], strconv.Itoa(apiPort+before))
	p.gossip = net.JoinHostPort(h.Hosts[0], strconv.Itoa(gossipPort+before))
	return p
}

// startCommand returns the command line that starts node h.
func startCommand(h keys.Host, all []keys.Host, nodeDir string) string {
	at := addrsOf(h, all)
	line := fmt.Sprintf("workmanager node --keys %s --listen %s --gossip %s", nodeDir, at.api, at.gossip)
	for _, other := range all {
		if other.Node != h.Node {
			line += " --join " + addrsOf(other, all).gossip
		}
	}
	if !at.hasOwnHost {
		line += " --data-dir data-" + h.Node
	}
	return line
}

// hostnameLoopback returns the address of host if host is this machine's name and resolves only to
// loopback, as is the default on Debian. Other names are not looked up.
func hostnameLoopback(host string, hostname func() (string, error), lookup func(string) ([]string, error)) string {
	name, err := hostname()
	short, _, _ := strings.Cut(host, ".")
	if err != nil || !strings.EqualFold(host, name) && !strings.EqualFold(short, name) || strings.EqualFold(host, "localhost") {
		return ""
	}
	addrs, err := lookup(host)
	if err != nil || len(addrs) == 0 || slices.ContainsFunc(addrs, func(a string) bool { ip := net.ParseIP(a); return ip == nil || !ip.IsLoopback() }) {
		return ""
	}
	return addrs[0]
}
