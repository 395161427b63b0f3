// Package joblog writes and reads job logs in the format of GNU parallel: a header, then one line
// of tab-separated columns for each finished job.
package joblog

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"
)

var Columns = []string{"Seq", "Host", "Starttime", "JobRuntime", "Send", "Receive", "Exitval", "Signal", "Command"}

// Killed is the Code of a job that timed out or did not start.
const Killed = -1

// Entry is one line of a log.
type Entry struct {
	Seq            int
	Host           string // "" means this machine
	Start          time.Time
	Duration       time.Duration
	Sent, Received int64 // bytes of stdin and stdout
	Code, Signal   int
	Command        string
}

func (e Entry) HasFailed() bool { return e.Code != 0 || e.Signal != 0 }

func (e Entry) Values() []string {
	return []string{
		strconv.Itoa(e.Seq), cmp.Or(e.Host, ":"), fmt.Sprintf("%.3f", float64(e.Start.UnixMilli())/1000), fmt.Sprintf("%.3f", e.Duration.Seconds()),
		strconv.FormatInt(e.Sent, 10), strconv.FormatInt(e.Received, 10), strconv.Itoa(e.Code), strconv.Itoa(e.Signal), e.Command,
	}
}

// Log appends entries to a file. It is safe for concurrent use.
type Log struct {
	w    io.Writer
	file *os.File // nil for stdout
}

// Name returns the name of the log's file, or "" if l is nil or goes to stdout.
func (l *Log) Name() string {
	if l == nil || l.file == nil {
		return ""
	}
	return l.file.Name()
}

// Open opens the log named by --joblog. The file is replaced, unless the name begins with "+" or
// keep is set. The name "-" stands for stdout.
func Open(name string, keep bool, stdout io.Writer) (*Log, error) {
	l, prefix := &Log{w: stdout}, strings.Join(Columns, "\t")+"\n"
	if name != "-" {
		path, isAppend := strings.CutPrefix(name, "+")
		flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
		if !keep && !isAppend {
			flags |= os.O_TRUNC
		}
		f, err := os.OpenFile(path, flags, 0o666)
		if err != nil {
			return nil, fmt.Errorf("--joblog: %w", err)
		}
		l.w, l.file = f, f
		switch last, ok := lastByte(path); {
		case ok && last != '\n': // a crash has left a partial line
			prefix = "\n"
		case ok, isAppend && !keep:
			prefix = ""
		}
	}
	if _, err := io.WriteString(l.w, prefix); err != nil {
		return nil, errors.Join(fmt.Errorf("--joblog: %w", err), l.Close())
	}
	return l, nil
}

func lastByte(path string) (last byte, ok bool) {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return 0, false
	}
	f, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	var b [1]byte
	_, err = f.ReadAt(b[:], info.Size()-1)
	return b[0], err == nil
}

// Write appends an entry. A line break in the command is written as a NUL byte.
func (l *Log) Write(e Entry) error {
	values := e.Values()
	values[3], values[8] = fmt.Sprintf("%10s", values[3]), strings.ReplaceAll(e.Command, "\n", "\x00")
	if _, err := io.WriteString(l.w, strings.Join(values, "\t")+"\n"); err != nil {
		return fmt.Errorf("write the job log: %w", err)
	}
	return nil
}

// Close closes the file. l may be nil.
func (l *Log) Close() error {
	if l == nil || l.file == nil {
		return nil
	}
	return l.file.Close()
}

// Read returns the last entry of each job in the log named by --joblog, with only Seq, Sent, Code, Signal
// and Command set. A missing file is an empty log.
func Read(name string) (map[int]Entry, error) {
	entries := map[int]Entry{}
	f, err := os.Open(strings.TrimPrefix(name, "+"))
	if errors.Is(err, fs.ErrNotExist) {
		return entries, nil
	}
	if err != nil {
		return nil, fmt.Errorf("--joblog: %w", err)
	}
	defer f.Close()
	for in, n := bufio.NewReader(f), 1; ; n++ {
		line, err := in.ReadString('\n')
		if err == io.EOF { // a final line without a newline was cut off by a crash
			return entries, nil
		}
		if err != nil {
			return nil, fmt.Errorf("--joblog: %w", err)
		}
		if e, ok := parse(strings.TrimSuffix(line, "\n")); ok {
			entries[e.Seq] = e
		} else if n == 1 && !strings.Contains(line, Columns[0]+"\t") {
			return nil, fmt.Errorf("--joblog: %s is not a job log: its first line is neither a header nor a job", f.Name())
		}
	}
}

func parse(line string) (e Entry, ok bool) {
	values := strings.SplitN(line, "\t", len(Columns))
	if len(values) < len(Columns) {
		return e, false
	}
	var errs [3]error
	e.Seq, errs[0] = strconv.Atoi(values[0])
	e.Sent, _ = strconv.ParseInt(values[4], 10, 64) // 0 after an error, which means unknown
	e.Code, errs[1] = strconv.Atoi(values[6])
	e.Signal, errs[2] = strconv.Atoi(values[7])
	e.Command = strings.ReplaceAll(values[8], "\x00", "\n")
	return e, errors.Join(errs[:]...) == nil
}
