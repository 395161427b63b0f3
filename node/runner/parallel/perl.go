package parallel

import (
	"bufio"
	"cmp"
	"context"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// perlProgram is the program of a perlProcess. It describes the protocol.
//
//go:embed perl.pl
var perlProgram string

// perlExitTimeout is the time that perl has to flush its files at the end of a run.
const perlExitTimeout = time.Second

// perlProcess is the child that evaluates Perl code. It serves one call at a time. The field lifeline is the write end of a
// pipe that carries no data. The child gets SIGIO when that end is closed, and so exits if this process dies.
type perlProcess struct {
	cmd                         *exec.Cmd
	requests, replies, lifeline *os.File
	reader                      *bufio.Reader       // buffers replies
	quote                       func(string) string // implements Q()
	err                         error               // why the process has ended
}

// perlError is the message of a syntax error or of die. The process continues.
type perlError string

func (e perlError) Error() string { return string(e) }

// startPerl starts the process, which is killed when ctx ends. Its stdin is /dev/null.
func startPerl(ctx context.Context, cfg Config, quote func(string) string) (*perlProcess, error) {
	path, err := exec.LookPath("perl")
	if err != nil {
		return nil, errors.New("perl is not on the PATH; install it, or use a placeholder of --plus, such as {%suffix} or {/old/new}")
	}
	p := &perlProcess{cmd: exec.CommandContext(ctx, path, "-e", perlProgram), quote: quote}
	p.cmd.Env = append([]string{"PERL_BADLANG=0"}, os.Environ()...) // no warning if the locale is not installed
	p.cmd.Stdout = cfg.Stdout
	p.cmd.Stderr = cfg.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // signals from the terminal are for the run to handle
	p.cmd.Cancel = p.kill
	p.cmd.WaitDelay = perlExitTimeout

	child := make([]*os.File, 3)
	var errs [3]error
	child[0], p.requests, errs[0] = os.Pipe()
	p.replies, child[1], errs[1] = os.Pipe()
	child[2], p.lifeline, errs[2] = os.Pipe()
	defer closeFiles(child...)
	p.cmd.ExtraFiles = child
	if err = cmp.Or(errs[:]...); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		closeFiles(p.requests, p.replies, p.lifeline)
		return nil, fmt.Errorf("start perl: %w", err)
	}
	p.reader = bufio.NewReader(p.replies)
	return p, nil
}

func closeFiles(files ...*os.File) {
	for _, f := range files {
		_ = f.Close() // a pipe has nothing to flush
	}
}

func (p *perlProcess) kill() error { return syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) }

// close ends the process and waits for it.
func (p *perlProcess) close() {
	if p.err != nil {
		return
	}
	closeFiles(p.requests)
	timer := time.AfterFunc(perlExitTimeout, func() { _ = p.kill() }) // the process may have ended
	_ = p.cmd.Wait()                                                  // ProcessState has the result
	timer.Stop()
	closeFiles(p.replies, p.lifeline)
	p.err = fmt.Errorf("perl has ended (%s)", p.cmd.ProcessState)
}

// call sends a request and returns the reply's values. results is the number of values expected.
func (p *perlProcess) call(results int, request ...string) ([]string, error) {
	for p.err == nil {
		reply, err := p.exchange(request)
		switch {
		case err == nil && len(reply) == 1+results && reply[0] == "ok":
			return reply[1:], nil
		case err == nil && len(reply) == 2 && reply[0] == "error":
			return nil, perlError(strings.TrimSpace(reply[1]))
		case err == nil && len(reply) == 2 && reply[0] == "quote":
			request = []string{p.quote(reply[1])}
		default:
			p.close()
		}
	}
	return nil, p.err
}

// exchange writes a message and reads one.
func (p *perlProcess) exchange(request []string) (reply []string, _ error) {
	var body []byte
	for _, field := range request {
		body = appendField(body, field)
	}
	if _, err := p.requests.Write(appendField(nil, string(body))); err != nil {
		return nil, err
	}
	message, err := readField(p.reader)
	for r := strings.NewReader(message); err == nil && r.Len() > 0; {
		var field string
		field, err = readField(r)
		reply = append(reply, field)
	}
	return reply, err
}

func appendField(b []byte, field string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(field))), field...)
}

func readField(r io.Reader) (string, error) {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return "", err
	}
	field := make([]byte, length)
	_, err := io.ReadFull(r, field)
	return string(field), err
}
