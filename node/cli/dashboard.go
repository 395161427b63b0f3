package cli

import (
	"fmt"
	"net"
	"os"

	"github.com/urfave/cli/v2"

	"workmanager/node/run/own/private"
)

const dashboardName = "dashboard"

func (p *program) dashboardCommand() *cli.Command {
	return &cli.Command{
		Name: dashboardName, Usage: "watch your runs in a browser",
		Description: "Serves the dashboard of the private node, which has the jobs of your runs, on loopback\n" +
			"until Ctrl-C. Runs may start and end at any time. A shared node serves its own dashboard.\n\n" +
			"Other users can reach loopback too, so the printed URL has a token that logs in one\n" +
			"browser. A new URL is printed after each use. For a browser on another machine:\n\n" +
			"  workmanager dashboard --listen 8080    # here\n" +
			"  ssh -N -L 8080:127.0.0.1:8080 HOST     # there\n\n" +
			"If the state directory is on a network file system, commands with --node @own on other\n" +
			"machines wait while the page is open. Runs never do.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "listen", Usage: "serve at `PORT`, or at HOST:PORT on loopback", Value: "0", DefaultText: "a free port on 127.0.0.1"},
			reportFlag(),
		},
		Action: withoutArgs(p.dashboard),
	}
}

func (p *program) dashboard(c *cli.Context) error {
	addr, err := private.LoopbackAddress(c.String("listen"))
	if err != nil {
		return usagef("invalid --listen %q: %v", c.String("listen"), err)
	}
	dir, err := makeStateDir()
	if err != nil {
		return err
	}
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(addr))
	if err != nil {
		return &failure{exit: exitFailed, code: "failed", err: err, hint: "without --listen, 'workmanager dashboard' picks a free port"}
	}
	defer catchSIGPIPE()() // "dashboard | head -1" keeps serving
	if format(c) == formatTable {
		p.say("open the URL in a browser; each URL works once. Ctrl-C stops the dashboard, not your runs")
		if os.Getenv("SSH_CONNECTION") != "" {
			p.say("on the browser's machine, first run: %s", private.TunnelCommand(l.Addr().(*net.TCPAddr).AddrPort()))
		}
	}
	return private.NewDashboard(p.privateNode(c, dir)).Serve(c.Context, l, func(url string) {
		var err error
		if f := format(c); f != formatTable {
			err = p.printJSON(f, map[string]string{"url": url})
		} else {
			_, err = fmt.Fprintln(p.stdout, url)
		}
		if err != nil {
			p.say("cannot write to stdout; the next URL is %s", url)
		}
	})
}
