package parallel

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
)

// isResultTableName reports whether a value of --results names one file for all jobs.
func isResultTableName(name string) bool {
	return slices.Contains([]string{".csv", ".tsv", ".json"}, strings.ToLower(filepath.Ext(name))) && !strings.Contains(name, "{")
}

// resultFiles returns the paths at which --results stores a job's stdout, stderr and sequence number.
func (inv *Invocation) resultFiles(host string, r input.Record, slot int) (stdout, stderr, seq string) {
	name := inv.results.expand(inv.valuesOn(host, r, slot), verbatim)
	if !inv.results.hasPlaceholder() {
		name += "/" + inv.resultDir(r) + "/"
	}
	if strings.HasSuffix(name, "/") {
		return name + "stdout", name + "stderr", name + "seq"
	}
	return name, name + ".err", name + ".seq"
}

// resultDir returns the directory of a job below the --results directory: the name or number of
// each column, followed by the value.
func (t *templates) resultDir(r input.Record) string {
	if r.Stdin != nil {
		return strconv.Itoa(r.Number())
	}
	var pairs [][2]string
	for i, value := range r.Fields {
		pairs = append(pairs, [2]string{t.columnName(i%t.width, ""), value})
	}
	if len(t.names) > 0 {
		slices.SortStableFunc(pairs, func(a, b [2]string) int { return cmp.Compare(a[0], b[0]) })
	}
	var elements []string
	for _, pair := range pairs {
		elements = append(elements, pathElement(pair[0]), pathElement(pair[1]))
	}
	return strings.Join(elements, "/")
}

func (t *templates) columnName(i int, prefix string) string {
	if i < len(t.names) {
		return t.names[i]
	}
	return prefix + strconv.Itoa(i+1)
}

// pathElement escapes a value as a single path element, never "." or "..".
func pathElement(value string) string {
	const maxName = 255
	if value == "." || value == ".." {
		return `\` + value
	}
	name := strings.NewReplacer(`\`, `\\`, "/", `\_`).Replace(value)
	return name[:min(len(name), maxName)]
}

// writeResultFiles writes the --results files of a job, and returns the path of its stdout file. --resume skips a job
// whose stdout file exists, so that file is written last, and atomically.
func (s *sink) writeResultFiles(x *runner.Execution, stdout, stderr io.Reader) (string, error) {
	stdoutFile, stderrFile, seqFile := s.resultFiles(x.Host, x.Input, x.Slot)
	partial := filepath.Join(filepath.Dir(stdoutFile), fmt.Sprintf(".partial-%d-%d", os.Getpid(), x.Input.N))
	err := os.MkdirAll(filepath.Dir(stdoutFile), 0o777)
	if err == nil {
		err = cmp.Or(writeFile(seqFile, strings.NewReader(strconv.Itoa(x.Input.Number()))), writeFile(stderrFile, stderr), writeFile(partial, stdout))
	}
	if err == nil {
		err = os.Rename(partial, stdoutFile)
	}
	if err != nil {
		_ = os.Remove(partial) // the file may not exist
		return "", fmt.Errorf("--results: %w", err)
	}
	return stdoutFile, nil
}

func writeFile(name string, content io.Reader) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Close())
}

// resultTable is a file with one row for each job.
type resultTable struct {
	format string // the file's extension: ".csv", ".tsv" or ".json"
	w      io.Writer
	file   *os.File // nil for stdout

	mu        sync.Mutex // guards hasHeader, and keeps rows whole
	hasHeader bool
}

// openResultTable opens the file of --results. If keep is set, rows are appended; otherwise the file is truncated.
func openResultTable(name string, keep bool, stdout io.Writer) (*resultTable, error) {
	t := &resultTable{format: strings.ToLower(filepath.Ext(name)), w: stdout}
	if name == "-"+filepath.Ext(name) {
		return t, nil
	}

	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if !keep {
		flags |= os.O_TRUNC
	}
	f, err := os.OpenFile(name, flags, 0o666)
	if err != nil {
		return nil, fmt.Errorf("--results: %w", err)
	}

	size, _ := f.Seek(0, io.SeekEnd) // 0 for a pipe
	t.w = f
	t.file = f
	t.hasHeader = size > 0
	return t, nil
}

// write appends the row of a job, whose values have the given names.
func (t *resultTable) write(e joblog.Entry, names, values []string, stdout, stderr io.Reader) error {
	var out, errOut strings.Builder
	_, outErr := io.Copy(&out, stdout)
	_, err := io.Copy(&errOut, stderr)
	if err = cmp.Or(outErr, err); err != nil {
		return fmt.Errorf("--results: %w", err)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.format == ".json" {
		row := map[string]any{"V": values, "Stdout": out.String(), "Stderr": errOut.String()}
		for i, value := range e.Values() {
			if name := joblog.Columns[i]; name == "Host" || name == "Command" {
				row[name] = value
			} else {
				row[name] = json.Number(value)
			}
		}
		err = json.NewEncoder(t.w).Encode(row)
	} else {
		rows := [][]string{slices.Concat(joblog.Columns, names, []string{"Stdout", "Stderr"}), slices.Concat(e.Values(), values, []string{out.String(), errOut.String()})}
		w := csv.NewWriter(t.w)
		if t.format == ".tsv" {
			w.Comma = '\t'
		}
		if t.hasHeader {
			rows = rows[1:]
		}
		t.hasHeader, err = true, w.WriteAll(rows)
	}
	if err != nil {
		return fmt.Errorf("--results: %w", err)
	}
	return nil
}

// close closes the file. t may be nil.
func (t *resultTable) close() error {
	if t == nil || t.file == nil {
		return nil
	}
	return t.file.Close()
}
