package cli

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
	"workmanager/node"
	"workmanager/node/agent"
	"workmanager/node/keys"
	"workmanager/node/private"
	"workmanager/node/status"
	"workmanager/web/api"
	"workmanager/web/client"
)

// failSkew is the difference of two clocks that makes times shown, retention and
// the ends of tokens wrong.
const failSkew = 30 * time.Second

// nodes checks each node given, and the peers that they report.
func (d *doctor) nodes(ctx context.Context, urls []string, token string, gossip []string) {
	seen := map[string]api.Status{} // by node
	closed := false                 // they speak TLS, and their gossip is encrypted
	apis := map[string]bool{}       // host:port that was tried
	for _, u := range urls {
		host, secure := d.address(u)
		apis[host], closed = true, closed || secure
		if !d.reach(ctx, u, host, secure) {
			continue
		}
		if st, ok := d.ask(ctx, u, token); ok {
			seen[st.Node] = st
		}
	}
	for _, st := range seen {
		if a := st.Peer.API; a != "" && !apis[a] && seen[st.Peer.Node].Node == "" {
			d.port(ctx, st.Peer.Node+"'s API", a)
		}
		if g := st.Peer.Gossip; g != "" && !slices.Contains(gossip, g) {
			gossip = append(gossip, g)
		}
	}
	mute := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(seen)) {
		st := seen[node]
		d.state(st)
		mute[st.Peer.Gossip] = d.silent[st.Peer.API]
	}
	_, noKey := os.Stat(filepath.Join(d.keys, keys.GossipFile)) // of no interest without --keys
	for _, g := range gossip {
		switch {
		case closed && d.keys == "":
			d.add("port", stateSkip, "", "gossip at %s: skipped: encrypted gossip needs --keys, the folder of a node", g)
		case mute[g]:
			d.add("port", stateSkip, "", "gossip at %s: skipped: that node does not answer", g)
		case d.keys != "" && noKey != nil:
			d.add("port", stateSkip, "", "gossip at %s: skipped: %s has no %s", g, d.keys, keys.GossipFile)
		default:
			d.gossip(ctx, g)
		}
	}
	versions := map[string][]string{}
	for name, st := range seen {
		versions[st.Version] = append(versions[st.Version], name)
	}
	switch {
	case len(versions) > 1:
		d.add("versions", stateWarn, "finish the upgrade: stop, replace and start the nodes one after the other", "the nodes run different ones: %s", said(versions))
	case len(versions) == 1:
		d.add("versions", stateOK, "", "%s; this program is %s", said(versions), node.Version())
	}
}

// privateNode checks the private node, which has no port, certificate or peer.
func (d *doctor) privateNode(ctx context.Context, cl *client.Client) {
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*d.timeout)
	defer cancel()
	if st, err := cl.Status(ctx); err != nil {
		d.add("status", stateFail, private.Hint, "the private node: %v", err)
	} else {
		d.state(st)
	}
}

func said(versions map[string][]string) string {
	var out []string
	for v, nodes := range versions {
		slices.Sort(nodes)
		out = append(out, "node "+strings.Join(nodes, " and ")+" "+v)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// address returns the host:port of a node's URL, and whether it is TLS.
func (d *doctor) address(s string) (host string, secure bool) {
	if !strings.Contains(s, "://") {
		return s, d.ca != ""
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

// port checks whether a process listens and answers.
func (d *doctor) port(ctx context.Context, what, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	begin := time.Now()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		next := "let TCP to " + addr + " through between here and there: a security group, a firewall"
		if refused(err) {
			next = "is the node running? Start it there with 'workmanager node', or 'systemctl status workmanager'"
		}
		d.add("port", stateFail, next, "%s at %s, TCP: %v", what, addr, err)
		return false
	}
	defer conn.Close()
	took := time.Since(begin)
	// The kernel accepts connections for a stopped process. A running one answers
	// this, with TLS too.
	end, _ := ctx.Deadline()
	_ = conn.SetDeadline(end)
	var one [1]byte
	_, err = io.WriteString(conn, "GET /healthz HTTP/1.0\r\n\r\n")
	if err == nil {
		_, err = conn.Read(one[:])
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		d.silent[addr] = true
		d.add("port", stateFail, silentNext, "%s at %s accepts connections but does not answer within %s", what, addr, d.timeout)
		return false
	}
	d.add("port", stateOK, "", "%s at %s answers by TCP in %s", what, addr, roughly(took))
	if host, _, err := net.SplitHostPort(addr); err == nil && loopbackName(host, conn.RemoteAddr().String()) {
		d.add("address", stateWarn, "use an address that other machines can reach, in --listen and --gossip too; or remove the name from that line of /etc/hosts",
			"%s is %s on this machine: nobody else reaches a node that listens there", host, conn.RemoteAddr())
	}
	return true
}

// silentNext is the advice for a node that accepts connections but does not answer.
const silentNext = "no firewall does that: look at the node's process there. It may be stopped, which 'kill -CONT PID' ends, or its machine or disk hangs"

// loopbackName reports whether a host that looks like one of many is only this machine:
// Debian gives a machine's own name the address 127.0.1.1.
func loopbackName(host, addr string) bool {
	at, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(at)
	return err == nil && ip != nil && ip.IsLoopback() && net.ParseIP(host) == nil && host != "" && !strings.EqualFold(host, "localhost")
}

func refused(err error) bool { return strings.Contains(err.Error(), "connection refused") }

// reach checks a node's port and, with TLS, its certificate.
func (d *doctor) reach(ctx context.Context, u, host string, secure bool) bool {
	if !d.port(ctx, "the API", host) {
		return false
	}
	if !secure {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	// Any certificate is accepted here and verified below, to name the problem.
	conn, err := (&tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: true}}).DialContext(ctx, "tcp", host) //nolint:gosec // see above
	if err != nil {
		d.add("certificate", stateFail, "does that node run with --keys? If not, use http://", "no TLS at %s: %v", host, err)
		return false
	}
	defer conn.Close()
	chain := conn.(*tls.Conn).ConnectionState().PeerCertificates
	leaf := chain[0]
	opt := x509.VerifyOptions{CurrentTime: time.Now(), Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		opt.Intermediates.AddCert(c)
	}
	opt.DNSName, _, _ = net.SplitHostPort(host) // it was dialled
	if d.ca != "" {
		pem, err := os.ReadFile(d.ca)
		if err != nil && d.caCopy != nil {
			pem, err = d.caCopy, nil
		}
		opt.Roots = x509.NewCertPool()
		if err != nil || !opt.Roots.AppendCertsFromPEM(jobs.Text(pem)) {
			d.add("certificate", stateFail, "use the ca.crt that 'workmanager init' created", "no authority to check %s by in %s: %v", u, d.ca, cmp.Or(err, errors.New("it has no certificate in it")))
			return false
		}
	}
	renew := "where ca.key is: 'workmanager init --out DIR --renew', then copy node.crt and node.key to the node"
	if _, err := leaf.Verify(opt); err != nil {
		next := renew
		var unknown x509.UnknownAuthorityError
		var name x509.HostnameError
		switch {
		case errors.As(err, &unknown):
			next = "give --ca the ca.crt of this pair"
		case errors.As(err, &name):
			next = "take a name or an address that is in the certificate, or make one with it too: 'workmanager init --out DIR --renew --node NAME=HOST,HOST', with each HOST that it had before"
		}
		d.add("certificate", stateFail, next, "that of %s: %v", u, err)
		return false
	}
	d.ends("certificate", "that of "+u, leaf.NotAfter, renew)
	return true
}

// ask gets a node's status.
func (d *doctor) ask(ctx context.Context, u, token string) (api.Status, bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*d.timeout)
	defer cancel()
	cl := &client.Client{URLs: []string{u}, Token: token, CAFile: d.ca, CACopy: d.caCopy, Rounds: 1}
	defer cl.Close()
	begin := time.Now()
	st, err := cl.Status(ctx)
	if err != nil {
		next := "see the node's log"
		if code := jobs.CodeOf(err); code == jobs.CodeAuth || code == jobs.CodeForbidden {
			next = "show a client's or an operator's token with WORKMANAGER_TOKEN: the folder of 'workmanager init' has one in " + keys.EnvFile
		}
		d.add("status", stateFail, next, "%s: %v", u, err)
		return st, false
	}
	took := time.Since(begin)
	// Its clock was read somewhere between the two of ours.
	skew := st.Now.Sub(begin.Add(took / 2))
	d.clock("the clock of node "+st.Node+" and this machine's", skew, took/2)
	return st, true
}

func (d *doctor) clock(what string, skew, doubt time.Duration) {
	next := "set the clock that is wrong: 'timedatectl' on each machine, and install chrony"
	switch off := max(skew.Abs()-doubt, 0); {
	case off >= failSkew:
		d.add("clock", stateFail, next, "%s differ by %s", what, roughly(skew.Abs()))
	case off >= warnSkew:
		d.add("clock", stateWarn, next, "%s differ by %s", what, roughly(skew.Abs()))
	default:
		d.add("clock", stateOK, "", "%s differ by less than %s", what, roughly(max(skew.Abs(), 10*time.Millisecond)+doubt))
	}
}

// state checks the status that a node reports.
func (d *doctor) state(st api.Status) {
	name := "node " + st.Node
	k := st.AllKinds.Jobs
	kept := st.Queued + st.Leased + st.Completed + st.Failed + st.Cancelled + k.Queued + k.Leased + k.Completed + k.Failed + k.Cancelled
	size := fmt.Sprintf("%s keeps %s in %s, and has %s free", name, jobs.Plural(kept, "job"),
		humanize.IBytes(uint64(max(0, st.StoreBytes+st.WALBytes))), humanize.IBytes(uint64(max(0, st.DiskFreeBytes))))
	if st.Writable {
		d.add("database", stateOK, "", "%s", size)
	} else {
		next := "make room on its disk, or raise --max-store-bytes"
		if strings.HasSuffix(st.Peer.Refused, st.WriteProblem) { // it is no disk: the pair has another node of this name
			next = "stop one of the two nodes of that name; if this one is to stay, start it again then"
		}
		d.add("database", stateFail, next, "%s rejects new jobs: %s", name, st.WriteProblem)
	}
	for _, kind := range st.ProgramConflicts {
		d.add("programs", stateFail, "'workmanager program ls' shows the version in effect", "%s: %s", name, jobs.DescribeConflict(kind))
	}
	if st.ValueAlarms() > 0 {
		d.add("values", stateFail, "see the node's log, and WorkmanagerValuesDisagree on its page /docs/alerts", "%s found %s of different values for one job", name, jobs.Plural(st.ValueAlarms(), "pair"))
	}
	if alarm := status.BlobAlarm(&st); alarm != "" {
		d.add("values", stateFail, "see the node's log, and WorkmanagerBlobsLost on its page /docs/alerts", "at %s, %s", name, alarm)
	}
	if n := len(st.Audit.Quarantined); n > 0 {
		d.add("values", stateFail, "stop that worker, or 'workmanager quarantine lift' it once its machine is repaired", "%s has quarantined %s, among them %s: %s", name, jobs.Plural(n, "worker"), st.Audit.Quarantined[0].Worker, st.Audit.Quarantined[0].Reason)
	}
	if c := st.Certificate; c != nil {
		if c.CADaysLeft < warnDays {
			d.ends("authority", "the authority at "+name, c.CAExpiresAt, "make keys for both nodes with 'workmanager init', and start both with them")
		}
	}
	for _, u := range st.Unconfined {
		d.add("sandbox", stateWarn, agent.SandboxHint(u.Cause)+"; then restart those workers, or the node of the fleet", "%s: %s", name, describeUnconfined(u))
	}
	d.fleet(name, st.Fleet)
	d.peer(name, st)
}

// fleet reports a fleet that launches nothing.
func (d *doctor) fleet(name string, f api.FleetStatus) {
	switch {
	case f.Paused == "":
	case f.PauseAsked:
		d.add("fleet", stateWarn, "run 'workmanager fleet resume'", "%s launches no workers: %s", name, f.Paused)
	case f.Paused == api.PausedForNow:
		d.add("fleet", stateWarn, "run doctor with an operator's token to see the reason", "%s launches no workers", name)
	default:
		d.add("fleet", stateWarn, "'workmanager fleet explain' lists the rejected launches", "%s launches no workers: %s", name, f.Paused)
	}
}

// peer checks the replication between a node and its peer.
func (d *doctor) peer(name string, st api.Status) {
	peer := st.Peer
	trouble := strings.Join(peerTrouble(st), " ")
	switch {
	case peer.Session == api.SessionNone:
		d.add("peer", stateWarn, "start a second node with --join HOST:PORT of this one's gossip", "%s has no peer: every job is on one disk", name)
		return
	case peer.Refused != "":
		d.add("peer", stateFail, "both nodes need the same --cluster and keys, but different names and data folders", "%s and its peer do not replicate: %s", name, peer.Refused)
	case d.silent[peer.API]:
		d.add("peer", stateFail, silentNext, "%s: %s", name, trouble)
	case peer.Session == "down":
		d.add("peer", stateFail, "is the other node running? Are its ports open from here, the API by TCP and gossip by TCP and UDP?", "%s: %s", name, trouble)
	case peer.Session == "connected":
		d.add("peer", stateFail, "open the ports in both directions: the API by TCP, gossip by TCP and UDP", "%s: %s", name, trouble)
	case len(status.Apart(&st, status.InFlight)) > 0:
		d.add("peer", stateFail, "wait until it is done, and stop neither node before: 'workmanager status --watch' shows the progress", "%s: %s", name, trouble)
	case trouble != "":
		d.add("peer", stateWarn, "'workmanager status' shows both nodes", "%s: %s", name, trouble)
	default:
		d.add("peer", stateOK, "", "%s and node %s are in step, %s behind", name, peer.Node, jobs.Plural(peer.UnderReplicated, "row"))
	}
	if peer.Session != "down" {
		d.clock(fmt.Sprintf("the clocks of %s and node %s", name, peer.Node), inSeconds(peer.SkewSeconds), 0)
	}
}

// gossip checks whether gossip answers by TCP and by UDP.
func (d *doctor) gossip(ctx context.Context, addr string) {
	took, tcp, udp := node.ProbeGossip(ctx, addr, d.cluster, keys.Files{Dir: d.keys}, d.timeout)
	if tcp != nil {
		next := "let TCP to " + addr + " through: a security group, a firewall"
		if refused(tcp) {
			next = "is the node running there, with that --gossip?"
		}
		d.add("port", stateFail, next, "gossip at %s, TCP: %v", addr, tcp)
	} else {
		d.add("port", stateOK, "", "gossip at %s answers by TCP", addr)
	}
	switch {
	case udp == nil:
		d.add("port", stateOK, "", "gossip at %s answers by UDP in %s", addr, roughly(took))
	case tcp != nil:
		d.add("port", stateFail, "fix TCP first", "gossip at %s, UDP: %v", addr, udp)
	default:
		next := "let UDP to " + addr + " through from here: a security group, a firewall. Failure detection is slower over TCP"
		if d.keys == "" {
			next += "; or give --keys and --cluster as the node has them, else it does not answer"
		} else if d.cluster == "" {
			next += "; or give --cluster as the node has it, else it does not answer"
		}
		d.add("port", stateFail, next, "gossip at %s, UDP: %v", addr, udp)
	}
}
