package run

import (
	"fmt"
	"net"
	"os"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/runner/own/private"
)

const DashboardName = "dashboard"

func DashboardCommand(ui *term.Terminal, privateNode *PrivateNode) *cli.Command {
	return &cli.Command{
		Name: DashboardName, Usage: "watch your runs in a browser",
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
			term.ReportFlag(),
		},
		Action: term.WithoutArgs(func(c *cli.Context) error { return serveDashboard(c, ui, privateNode) }),
	}
}

func serveDashboard(c *cli.Context, ui *term.Terminal, privateNode *PrivateNode) error {
	addr, err := private.LoopbackAddress(c.String("listen"))
	if err != nil {
		return term.Usagef("invalid --listen %q: %v", c.String("listen"), err)
	}
	dir, err := makeStateDir()
	if err != nil {
		return err
	}
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(addr))
	if err != nil {
		return &term.Failure{Exit: term.ExitFailed, Code: "failed", Err: err, Hint: "without --listen, 'workmanager dashboard' picks a free port"}
	}

	ui.RestrictStdout() // the URL has a token
	ui.UncheckStdout()
	defer term.CatchSIGPIPE()() // "dashboard | head -1" keeps serving
	if term.Format(c) == term.FormatTable {
		ui.Say("open the URL in a browser; each URL works once. Ctrl-C stops the dashboard, not your runs")
		if os.Getenv("SSH_CONNECTION") != "" {
			ui.Say("on the browser's machine, first run: %s", private.TunnelCommand(l.Addr().(*net.TCPAddr).AddrPort()))
		}
	}
	return private.NewDashboard(privateNode.open(c, dir)).Serve(c.Context, l, func(url string) {
		var err error
		if f := term.Format(c); f != term.FormatTable {
			err = term.PrintJSON(ui.Stdout, f, map[string]string{"url": url})
		} else {
			_, err = fmt.Fprintln(ui.Stdout, url)
		}
		if err != nil {
			ui.Say("cannot write to stdout; the next URL is %s", url)
		}
	})
}
