package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/jobs/lib/textfile"
	"workmanager/jobs/space"
	"workmanager/node"
	"workmanager/node/internal/display"
	"workmanager/node/runner/own/private"
	"workmanager/node/service/keys"
	"workmanager/node/service/status"
	"workmanager/web/api"
	"workmanager/web/client"
)

// checkNodes checks each given node and the node's peer, the other node of the pair: the API port, the
// status, and the gossip port, on which the two nodes detect each other's failure. It returns the statuses.
func (d *doctor) checkNodes(ctx context.Context, urls []string, token string, gossip []string) []api.Status {
	seen := map[string]api.Status{}   // by node name
	isEncrypted := false              // the nodes use TLS, so their gossip is encrypted
	checkedAddrs := map[string]bool{} // addresses already checked
	for _, u := range urls {
		host, secure := d.address(u)
		checkedAddrs[host], isEncrypted = true, isEncrypted || secure
		if !d.checkAPI(ctx, u, host, secure) {
			continue
		}
		if st, ok := d.fetchStatus(ctx, u, token); ok {
			seen[st.Node] = st
		}
	}

	for _, st := range seen {
		if a := st.Peer.API; a != "" && !checkedAddrs[a] && seen[st.Peer.Node].Node == "" {
			d.checkPort(ctx, st.Peer.Node+"'s API", a)
		}
		if g := st.Peer.Gossip; g != "" && !slices.Contains(gossip, g) {
			gossip = append(gossip, g)
		}
	}

	isPeerUnresponsive := map[string]bool{} // by the peer's gossip address: its API accepts connections but does not respond
	statuses := slices.SortedFunc(maps.Values(seen), func(a, b api.Status) int { return cmp.Compare(a.Node, b.Node) })
	for _, st := range statuses {
		d.checkStatus(st)
		d.checkUpgradable(st)
		isPeerUnresponsive[st.Peer.Gossip] = d.unresponsive[st.Peer.API]
	}

	_, keyErr := os.Stat(filepath.Join(d.Keys, keys.GossipFile)) // keyErr matters only if --keys was given
	for _, g := range gossip {
		switch {
		case isEncrypted && d.Keys == "":
			d.add("port", Skip, "", "gossip at %s: skipped: encrypted gossip needs --keys with a node's key directory", g)
		case isPeerUnresponsive[g]:
			d.add("port", Skip, "", "gossip at %s: skipped: that node does not respond", g)
		case d.Keys != "" && keyErr != nil:
			d.add("port", Skip, "", "gossip at %s: skipped: %s has no %s", g, d.Keys, keys.GossipFile)
		default:
			d.checkGossip(ctx, g)
		}
	}

	versions := map[string][]string{}
	for name, st := range seen {
		version := display.Version(st.Version, st.Release)
		versions[version] = append(versions[version], name)
	}
	switch {
	case len(versions) > 1:
		d.add("versions", Warn, "finish the upgrade: stop, replace and start the nodes one after the other", "the nodes run different versions: %s", listVersions(versions))
	case len(versions) == 1:
		d.add("versions", OK, "", "%s; this program is %s", listVersions(versions), display.Version(node.Version(), client.Version))
	}
	return statuses
}

// checkUpgradable fails for a node of a pair whose release is too old for a rolling upgrade.
func (d *doctor) checkUpgradable(st api.Status) {
	var major, minor int
	_, _ = fmt.Sscanf(st.Release, "%d.%d", &major, &minor) // the oldest releases name none
	if st.Peer.Session == api.SessionNone || major > 0 || minor >= 20 {
		return
	}
	d.add("versions", Fail, "upgrade both nodes to 0.20.0 first, or stop both and upgrade them together",
		"node %s runs a release before 0.20.0, from which a pair cannot upgrade one node at a time", st.Node)
}

// checkPrivateNode checks the private node, which lists the user's local runs and has no port, certificate or peer.
func (d *doctor) checkPrivateNode(ctx context.Context, cl *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, 2*d.Timeout)
	defer cancel()
	if st, err := cl.Status(ctx); err != nil {
		d.add("status", Fail, private.Hint, "the private node: %v", err)
	} else {
		d.checkStatus(st)
	}
}

func listVersions(versions map[string][]string) string {
	var out []string
	for v, nodes := range versions {
		slices.Sort(nodes)
		out = append(out, "node "+strings.Join(nodes, " and ")+" "+v)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// address returns the host:port of a node's URL, and whether the URL uses TLS.
func (d *doctor) address(s string) (host string, secure bool) {
	if !strings.Contains(s, "://") {
		return s, d.CA != ""
	}
	u, err := url.Parse(s)
	if err != nil {
		return s, false
	}
	secure = u.Scheme == "https"
	if u.Port() == "" {
		return net.JoinHostPort(u.Hostname(), map[bool]string{true: "443", false: "80"}[secure]), secure
	}
	return u.Host, secure
}

// checkPort checks that a process listens at addr and responds.
func (d *doctor) checkPort(ctx context.Context, what, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()

	begin := time.Now()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		fix := "allow TCP to " + addr + " in the security group or firewall"
		if isRefused(err) {
			fix = d.refusedFix(addr)
		}
		d.add("port", Fail, fix, "%s at %s, TCP: %v", what, addr, err)
		return false
	}
	defer conn.Close()
	took := time.Since(begin)

	// The kernel accepts connections even for a stopped process. A running server responds to
	// this request, if only with a TLS error.
	end, _ := ctx.Deadline()
	_ = conn.SetDeadline(end)
	var one [1]byte
	_, err = io.WriteString(conn, "GET /healthz HTTP/1.0\r\n\r\n")
	if err == nil {
		_, err = conn.Read(one[:])
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		d.unresponsive[addr] = true
		d.add("port", Fail, unresponsiveFix, "%s at %s accepts connections but does not respond within %s", what, addr, d.Timeout)
		return false
	}

	d.add("port", OK, "", "%s at %s responds over TCP in %s", what, addr, display.Duration(took))
	if host, _, err := net.SplitHostPort(addr); err == nil && IsLoopbackName(host, conn.RemoteAddr().String()) {
		d.add("address", Warn, "use an address that other machines can reach, also in --listen and --gossip, or remove the name from the loopback line of /etc/hosts",
			"%s resolves to %s on this machine: other machines cannot reach a node that listens there", host, conn.RemoteAddr())
	}
	return true
}

// refusedFix returns the advice for an API address that refuses connections. If addr is only the
// default and the service is installed, its node may be running at another address.
func (d *doctor) refusedFix(addr string) string {
	if _, err := os.Stat(d.SettingsFile); err == nil && strings.HasSuffix(d.Nodes[0], addr) {
		return "see 'systemctl status workmanager', and check that node with: sudo sh -c 'set -a; . " + d.SettingsFile + "; workmanager doctor'"
	}
	return "is the node running? Start it with 'workmanager node', or check 'systemctl status workmanager'"
}

// unresponsiveFix is the advice for a node that accepts connections but does not respond.
const unresponsiveFix = "check the node's process, not the firewall: it may be stopped ('kill -CONT PID' resumes it), or its machine or disk may hang"

// IsLoopbackName reports whether host is a name other than localhost that resolved to the
// loopback address addr. Debian maps a machine's own name to 127.0.1.1.
func IsLoopbackName(host, addr string) bool {
	at, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(at)
	return err == nil && ip != nil && ip.IsLoopback() && net.ParseIP(host) == nil && host != "" && !strings.EqualFold(host, "localhost")
}

func isRefused(err error) bool { return strings.Contains(err.Error(), "connection refused") }

// checkAPI checks a node's port and, with TLS, the certificate.
func (d *doctor) checkAPI(ctx context.Context, u, host string, secure bool) bool {
	if !d.checkPort(ctx, "the API", host) {
		return false
	}
	if !secure {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	// Accept any certificate in the handshake and verify it below, so that the finding can say what is wrong with it.
	conn, err := (&tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: true}}).DialContext(ctx, "tcp", host) //nolint:gosec // see above
	if err != nil {
		d.add("certificate", Fail, "does that node run with --keys? If not, use http://", "no TLS at %s: %v", host, err)
		return false
	}
	defer conn.Close()
	chain := conn.(*tls.Conn).ConnectionState().PeerCertificates
	leaf := chain[0]
	opt := x509.VerifyOptions{CurrentTime: time.Now(), Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		opt.Intermediates.AddCert(c)
	}
	opt.DNSName, _, _ = net.SplitHostPort(host) // valid, since the dial succeeded
	if d.CA != "" {
		pem, err := os.ReadFile(d.CA)
		if err != nil && d.CACopy != nil {
			pem, err = d.CACopy, nil
		}
		opt.Roots = x509.NewCertPool()
		if err != nil || !opt.Roots.AppendCertsFromPEM(textfile.Decode(pem)) {
			d.add("certificate", Fail, "use the ca.crt that 'workmanager init' created", "cannot verify %s with the CA file %s: %v", u, d.CA, cmp.Or(err, errors.New("no certificate found")))
			return false
		}
	}
	renew := renewFix
	isNode := keys.IsNodeCertificate(leaf)
	if !isNode {
		renew = "renew the certificate of the proxy, or " + status.RenewAPIAdvice
	}
	paths, err := keys.Verify(leaf, opt)
	if err != nil {
		fix := renew
		var unknown x509.UnknownAuthorityError
		var name x509.HostnameError
		switch {
		case errors.As(err, &unknown) && !isNode:
			fix = "set --ca to the root of this certificate, or omit --ca for a public one; the server must also send the intermediates"
		case errors.As(err, &unknown):
			fix = "set --ca to this pair's ca.crt"
		case errors.As(err, &name) && !isNode:
			fix = "use a name that the certificate lists"
		case errors.As(err, &name):
			fix = "use a name or address that the certificate lists, or add this one with 'workmanager init --out DIR --renew --node NAME=HOST,HOST', repeating the existing hosts"
		case isNode:
			fix = keys.Advice(err, renew)
		}
		d.add("certificate", Fail, fix, "the certificate of %s: %v", u, err)
		return false
	}

	expiry := keys.ExpiryOf(paths)
	if isNode {
		renew = status.RenewAdvice(keys.DaysLeft(expiry.CA, opt.CurrentTime), renew)
	}
	d.checkExpiry("certificate", "the certificate of "+u, expiry.Node, renew)
	return true
}

// fetchStatus gets a node's status and compares the node's clock with this machine's.
func (d *doctor) fetchStatus(ctx context.Context, u, token string) (api.Status, bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*d.Timeout)
	defer cancel()
	cl := &client.Client{URLs: []string{u}, Token: token, CAFile: d.CA, CACopy: d.CACopy, Rounds: 1}
	defer cl.Close()

	begin := time.Now()
	st, err := cl.Status(ctx)
	if err != nil {
		fix := "see the node's log"
		if code := jobs.CodeOf(err); code == jobs.CodeAuth || code == jobs.CodeForbidden {
			fix = "set WORKMANAGER_TOKEN to a client or operator token; 'workmanager init' writes one to " + keys.EnvFile + ", and a node keeps no copy"
		}
		d.add("status", Fail, fix, "%s: %v", u, err)
		return st, false
	}

	took := time.Since(begin)
	// The node read its clock at some time during the request. Assume the middle, with an error of half the duration.
	skew := st.Now.Sub(begin.Add(took / 2))
	d.checkClock("the clocks of node "+st.Node+" and this machine", skew, took/2)
	return st, true
}

// checkClock adds a finding for skew, the difference between two clocks. margin is the error of that measurement.
func (d *doctor) checkClock(what string, skew, margin time.Duration) {
	fix := "check each machine's clock with 'timedatectl', and install chrony"
	switch off := max(skew.Abs()-margin, 0); {
	case off >= status.FailSkew:
		d.add("clock", Fail, fix, "%s differ by %s", what, display.Duration(skew.Abs()))
	case off >= status.WarnSkew:
		d.add("clock", Warn, fix, "%s differ by %s", what, display.Duration(skew.Abs()))
	default:
		d.add("clock", OK, "", "%s differ by less than %s", what, display.Duration(max(skew.Abs(), 10*time.Millisecond)+margin))
	}
}

// shrinkFix is the advice for a database file that the node cannot compact. A backup omits the free pages.
const shrinkFix = "enlarge the disk, or shrink the file, one node at a time: stop the node, " +
	"run 'workmanager backup --data-dir DIR --out FILE' with FILE on another disk, and 'workmanager backup verify FILE'; " +
	"if both succeed, empty DIR, run 'workmanager restore FILE --data-dir DIR', and start the node"

// refillFix replaces shrinkFix in a pair that is in sync. /readyz covers rows and blobs that are older than a second.
const refillFix = "enlarge the disk, or if the file does not shrink by itself, refill one node at a time: keep clients and workers away from the node, " +
	"and wait until /readyz?sync=true has returned 200 at both nodes for 10 s, so that the peer has every job, input and output; " +
	"only then stop the node, empty its data directory and start it; keep the peer running until both return 200 again"

func (d *doctor) checkStatus(st api.Status) {
	name := "node " + st.Node
	k := st.AllKinds.Jobs
	numJobs := st.Queued + st.Leased + st.Completed + st.Failed + st.Cancelled + k.Queued + k.Leased + k.Completed + k.Failed + k.Cancelled
	size := fmt.Sprintf("%s keeps %s in %s, and has %s free", name, jobs.Plural(numJobs, "job"),
		humanize.IBytes(uint64(max(0, st.StoreBytes+st.WALBytes))), humanize.IBytes(uint64(max(0, st.DiskFreeBytes))))
	if st.Writable {
		d.add("database", OK, "", "%s", size)
	}

	var peerProblems []*status.Problem
	for _, p := range dropRepeats(status.Problems(&st, status.DefaultThresholds)) {
		if p.Code == "quarantine" { // the text names only one worker
			p.Text = p.Brief + "; " + p.Text
		}
		if p.Topic == status.PeerTopic {
			peerProblems = append(peerProblems, p)
		} else if p.Topic != "" {
			d.add(p.Topic, stateOf(p), p.Advice, "%s: %s", name, p.Text)
		}
	}

	// Without room for backups, free pages matter if they exceed the disk's free space.
	isShort := status.LacksRoom(&st) || space.IsShortForBackups(st.DiskFreeBytes, st.StoreBytes-st.ReusableBytes)
	if isShort && st.ReusableBytes > st.DiskFreeBytes && !st.Private {
		fix := shrinkFix
		if st.Peer.InStep {
			fix = refillFix
		}
		d.add("database", Warn, fix, "%s: %s of the database file are free for new jobs, but not for large inputs, outputs or backups",
			name, humanize.IBytes(uint64(st.ReusableBytes)))
	}
	d.checkPeer(name, st.Peer, peerProblems)
}

func stateOf(p *status.Problem) string {
	if p.FailsDoctor {
		return Fail
	}
	return Warn
}

// checkPeer adds one finding for all problems with the peer, of which the first is the worst.
func (d *doctor) checkPeer(name string, peer api.PeerStatus, problems []*status.Problem) {
	text := name + ":"
	var advice []string
	for i, p := range problems {
		text += " " + status.Sentence(p.Text)
		if i == 0 || p.FailsDoctor {
			advice = append(advice, p.Advice)
		}
	}

	switch {
	case d.unresponsive[peer.API] && peer.Refused == "":
		d.add("peer", Fail, unresponsiveFix, "%s", text)
	case len(problems) > 0:
		d.add("peer", stateOf(problems[0]), strings.Join(slices.Compact(advice), "; "), "%s", text)
	case peer.Session == api.SessionNone:
		d.add("peer", Warn, "start a second node with --join and this node's gossip address", "%s has no peer: every job is on one disk", name)
	default:
		d.add("peer", OK, "", "%s and node %s are in sync, %s behind", name, peer.Node, jobs.Plural(peer.UnderReplicated, "row"))
	}
	if peer.Session != "down" && peer.Session != api.SessionNone {
		d.checkClock(fmt.Sprintf("the clocks of %s and node %s", name, peer.Node), display.Seconds(peer.SkewSeconds), 0)
	}
}

// checkGossip checks that gossip responds over TCP and UDP.
func (d *doctor) checkGossip(ctx context.Context, addr string) {
	took, tcpErr, udpErr := node.ProbeGossip(ctx, addr, d.Cluster, keys.Files{Dir: d.Keys}, d.Timeout)
	if tcpErr != nil {
		fix := "allow TCP to " + addr + " in the security group or firewall"
		if isRefused(tcpErr) {
			fix = "is the node running, with this --gossip address?"
		}
		d.add("port", Fail, fix, "gossip at %s, TCP: %v", addr, tcpErr)
	} else {
		d.add("port", OK, "", "gossip at %s responds over TCP", addr)
	}
	switch {
	case udpErr == nil:
		d.add("port", OK, "", "gossip at %s responds over UDP in %s", addr, display.Duration(took))
	case tcpErr != nil:
		d.add("port", Fail, "fix TCP first", "gossip at %s, UDP: %v", addr, udpErr)
	default:
		fix := "allow UDP to " + addr + " in the security group or firewall, since failure detection is slower over TCP"
		if d.Keys == "" {
			fix += "; or pass the node's --keys and --cluster, without which it ignores the probe"
		} else if d.Cluster == "" {
			fix += "; or pass the node's --cluster, without which it ignores the probe"
		}
		d.add("port", Fail, fix, "gossip at %s, UDP: %v", addr, udpErr)
	}
}
