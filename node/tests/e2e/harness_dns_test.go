//go:build linux

package e2e

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"workmanager/node/tests/e2e/netsim"
)

// dnsServer is a cluster's DNS in the worst case: it has cached every answer, negative ones too, just before a change.
type dnsServer struct {
	resolvConf string // a file that names the server

	mu           sync.Mutex // guards the fields below
	cache, delay time.Duration
	zones        []dnsZone // oldest first
}

type dnsZone struct {
	visibleAt time.Time
	hosts     string // in the format of /etc/hosts
}

// startDNS starts a server on h, at first without a cache or a delay.
func startDNS(t *testing.T, h *netsim.Host) *dnsServer {
	t.Helper()
	s := &dnsServer{resolvConf: filepath.Join(t.TempDir(), "resolv.conf")}
	// As in a pod, the third query finds NAME.svc.
	const search = "search default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
	err := os.WriteFile(s.resolvConf, []byte("nameserver "+h.IP+"\n"+search), 0o644)
	if err != nil {
		t.Fatal(err)
	}
	var conn net.PacketConn
	h.Do(func() { conn, err = net.ListenPacket("udp4", h.IP+":53") })
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		_ = dns.ActivateAndServe(nil, conn, s) // fails once conn is closed
	})
	t.Cleanup(func() {
		conn.Close()
		serving.Wait()
	})
	return s
}

// degrade hides each later change for the duration of cache, and delays each answer.
func (s *dnsServer) degrade(cache, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cache, s.delay = cache, delay
}

// publish replaces all records.
func (s *dnsServer) publish(changedAt time.Time, hosts string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zones = append(s.zones, dnsZone{changedAt.Add(s.cache), hosts})
}

// lookup returns the addresses that a client gets for name.
func (s *dnsServer) lookup(name string) (ips []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var hosts string
	for _, zone := range s.zones {
		if time.Now().After(zone.visibleAt) {
			hosts = zone.hosts
		}
	}
	for line := range strings.Lines(hosts) {
		if fields := strings.Fields(line); slices.Contains(fields, name) {
			ips = append(ips, fields[0])
		}
	}
	return ips
}

func (s *dnsServer) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	question := query.Question[0]
	reply := new(dns.Msg).SetReply(query)
	reply.Authoritative = true
	ips := s.lookup(strings.TrimSuffix(question.Name, ".cluster.local."))
	if len(ips) == 0 {
		reply.Rcode = dns.RcodeNameError
	}
	if question.Qtype == dns.TypeA {
		header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
		for _, ip := range ips {
			reply.Answer = append(reply.Answer, &dns.A{Hdr: header, A: net.ParseIP(ip)})
		}
	}
	s.mu.Lock()
	delay := s.delay
	s.mu.Unlock()
	<-time.After(delay)
	_ = w.WriteMsg(reply) // the client retries
}
