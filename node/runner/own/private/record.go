package private

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// record identifies a process using the state directory of "workmanager run". The fields make up the name
// of a file, and so appear atomically and even on a full disk. The file's content is a heartbeat.
type record struct {
	host         string
	pid          int
	boot         string // distinguishes hosts with the same name
	pidNamespace string // distinguishes containers
	nonce        string
}

func ownRecord() record {
	r := record{pid: os.Getpid(), nonce: rand.Text()[:8]}
	r.host, _ = os.Hostname() // the boot ID still identifies a host without a name
	r.boot, r.pidNamespace = kernelIDs()
	return r
}

func (r record) fileName() string {
	return strings.Join([]string{url.QueryEscape(r.host), strconv.Itoa(r.pid), r.boot, r.pidNamespace, r.nonce}, ",")
}

func parseRecord(name string) (r record, ok bool) {
	fields := strings.Split(name, ",")
	if len(fields) != 5 {
		return r, false
	}
	r = record{boot: fields[2], pidNamespace: fields[3], nonce: fields[4]}
	r.host, _ = url.QueryUnescape(fields[0]) // an invalid name fails the comparison below
	r.pid, _ = strconv.Atoi(fields[1])
	return r, r.pid > 0 && r.fileName() == name
}

func (r record) String() string { return fmt.Sprintf("process %d on %s", r.pid, r.host) }

// sharesPIDs reports whether a process ID means the same to both processes.
func (r record) sharesPIDs(other record) bool {
	return r.boot == other.boot && r.pidNamespace == other.pidNamespace && (r.boot != "" || r.host == other.host)
}

func isAlive(pid int) bool {
	return pid > 0 && !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) && processState(pid) != 'Z'
}

func isStopped(pid int) bool { return processState(pid) == 'T' }
