//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// nginx is a real proxy with the default body limit of 1 MB.
type nginx struct {
	t         *testing.T
	dir, addr string
}

// nginxPages has the statuses with which the proxy can answer by itself.
var nginxPages = []string{"404", "403", "502", "302", "200"}

const nginxConfig = `daemon off; master_process off; pid pid; error_log stderr;
events { worker_connections 1000; }
http {
	log_format short '$status $upstream_status $uri';
	access_log access.log short;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	server {
		listen %s;
		root .;
		if (-f $document_root/404) { return 404; }
		if (-f $document_root/403) { return 403; }
		if (-f $document_root/502) { return 502; }
		if (-f $document_root/302) { return 302 /login; }
		if (-f $document_root/200) { return 200 '<html>Please log in</html>'; }
		location / { proxy_pass %s; }
	}
}`

func startNginx(t *testing.T, n *harness.Node) *nginx {
	t.Helper()
	harness.Need(t, false, "nginx")
	x := &nginx{t: t, dir: t.TempDir(), addr: jobstest.ReserveAddr(t)}
	harness.WriteText(t, filepath.Join(x.dir, "nginx.conf"), fmt.Sprintf(nginxConfig, x.addr, n.URL("")))
	harness.Launch(t, "nginx", "nginx", "-e", "stderr", "-p", x.dir, "-c", "nginx.conf")
	harness.Poll(t, harness.UpTimeout, "nginx listens", func() string {
		conn, err := net.Dial("tcp", x.addr)
		if err != nil {
			return err.Error()
		}
		_ = conn.Close()
		return ""
	})
	return x
}

// servePage answers all requests with one of nginxPages, until restore is called.
func (x *nginx) servePage(status string) (restore func()) {
	file := filepath.Join(x.dir, status)
	harness.WriteText(x.t, file, "")
	return func() {
		if err := os.Remove(file); err != nil {
			x.t.Fatal(err)
		}
	}
}

// awaitPage waits until the proxy has itself answered a request whose path has a prefix.
func (x *nginx) awaitPage(status, prefix string) {
	x.t.Helper()
	harness.Poll(x.t, harness.SyncTimeout, "nginx answers "+prefix+" with "+status, func() string {
		if log := harness.ReadText(x.t, filepath.Join(x.dir, "access.log")); !strings.Contains(log, status+" - "+prefix) {
			return "its log ends with " + harness.Tail(log, 300)
		}
		return ""
	})
}
