package run

import (
	"context"
	"crypto/sha512"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/client"
)

// baggage is what each job of a run takes along to workers elsewhere: they have nothing but
// what was sent, and the programs of their machine.
type baggage struct {
	files []client.TaskFile
	env   map[string]string
	arch  string // of a program among the files, "" any
	stays string // why no job can be done elsewhere, "" if they can
}

// marks tell the baggage from another: a job with other files is another job.
func (b *baggage) marks() (m []string) {
	for _, f := range b.files {
		m = append(m, f.Path, f.Sum.String())
	}
	for _, name := range slices.Sorted(maps.Keys(b.env)) {
		m = append(m, name, b.env[name])
	}
	return m
}

// pack finds out what the command needs: the files that its words name, and those of With.
// It sends them.
func (r *run) pack(ctx context.Context) (b baggage, err error) {
	b.env = map[string]string{}
	for _, name := range r.Env {
		value, set := os.LookupEnv(name)
		if !set {
			return b, fmt.Errorf("--env %s: there is no such variable here", name)
		}
		b.env[name] = value
	}
	names := slices.Clone(r.With)
	for i, word := range r.Command {
		if hasPlaceholder(word) || i == 0 && !strings.Contains(word, "/") {
			continue // the input, or a program that workers have themselves
		}
		info, err := os.Stat(word)
		if i == 0 && (err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0) {
			return b, fmt.Errorf("%s is no program that could be sent: no file here, or not executable", word)
		}
		if err != nil || !info.IsDir() && !info.Mode().IsRegular() {
			continue // no file, or a device that is everywhere
		}
		switch {
		case info.IsDir() && slices.ContainsFunc(r.With, func(name string) bool { return below(name, word) }):
			// It is there, too.
		case info.IsDir():
			b.stays = fmt.Sprintf("%q is a folder, and only files travel: name those in it that are needed by --with", word)
		case fixed(word) != "":
			b.stays = fmt.Sprintf("%q %s", word, fixed(word))
		default:
			names = append(names, word)
		}
	}
	if b.stays != "" {
		return b, nil
	}
	for _, name := range names {
		f, err := r.send(ctx, name)
		if err != nil {
			return b, fmt.Errorf("take %s along: %w", name, err)
		}
		if !slices.ContainsFunc(b.files, func(g client.TaskFile) bool { return g.Path == f.Path }) {
			b.files = append(b.files, f)
		}
	}
	if len(r.Command) > 0 && strings.Contains(r.Command[0], "/") {
		b.arch = Architecture(r.Command[0])
	}
	return b, nil
}

// below reports whether a file is in a folder, or in one of its own.
func below(name, folder string) bool {
	way, err := filepath.Rel(folder, name)
	return err == nil && filepath.IsLocal(way)
}

// fixed returns why a file cannot be elsewhere under its name, "" if it can.
func fixed(name string) string {
	switch {
	case !filepath.IsLocal(name):
		return "is outside the current folder"
	case !utf8.ValidString(name):
		return "has a name that is not UTF-8"
	}
	return ""
}

// send gives a file to the node, which keeps it for the jobs that name it.
func (r *run) send(ctx context.Context, name string) (client.TaskFile, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return client.TaskFile{}, bare(err)
	case !info.Mode().IsRegular():
		return client.TaskFile{}, errIrregular
	case fixed(name) != "":
		return client.TaskFile{}, fmt.Errorf("it %s", fixed(name))
	}
	c, err := r.Client.Upload(ctx, client.File(name))
	if err != nil {
		return client.TaskFile{}, err
	}
	return taskFile(name, info, c), nil
}

func taskFile(name string, info os.FileInfo, c jobs.Content) client.TaskFile {
	return client.TaskFile{Path: filepath.ToSlash(filepath.Clean(name)), Sum: c.Sum, Size: c.Size, Executable: info.Mode()&0o111 != 0}
}

// hashFiles describes files that are not sent.
func hashFiles(names []string) (files []client.TaskFile, _ error) {
	for _, name := range names {
		f, err := hashFile(name)
		if err != nil {
			return nil, fmt.Errorf("--with %s: %w", name, bare(err))
		}
		if !slices.Contains(files, f) {
			files = append(files, f)
		}
	}
	return files, nil
}

func hashFile(name string) (client.TaskFile, error) {
	info, err := os.Stat(name)
	if err != nil {
		return client.TaskFile{}, err
	}
	if !info.Mode().IsRegular() {
		return client.TaskFile{}, errIrregular
	}
	f, err := os.Open(name)
	if err != nil {
		return client.TaskFile{}, err
	}
	defer f.Close()
	h := sha512.New()
	size, err := io.Copy(h, f)
	return taskFile(name, info, jobs.Content{Sum: jobs.Value(h.Sum(nil)), Size: size}), err
}

var errIrregular = errors.New("it is no regular file")

// sendAgain gives the node the files of a job that it no longer has.
func (r *run) sendAgain(t *client.Task) error {
	for _, f := range t.Files {
		if now, err := r.send(r.ctx, filepath.FromSlash(f.Path)); err != nil {
			return fmt.Errorf("take %s along: %w", f.Path, err)
		} else if now.Sum != f.Sum {
			return fmt.Errorf("%s has changed since the run began", f.Path)
		}
	}
	return nil
}

// Architecture returns that of a program, as Go calls it; "" if it is a script, or unknown.
func Architecture(name string) string {
	f, err := elf.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	return map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64", elf.EM_386: "386", elf.EM_ARM: "arm", elf.EM_RISCV: "riscv64"}[f.Machine]
}

// task returns a job as the node is told of it. It has neither input nor program, so no worker
// may get it before equip has added them.
func (r *run) task(j *job) client.Task {
	t := client.Task{Kind: r.Kind, Name: clip(j.Name), Priority: r.Priority, Retries: r.Retries, Key: j.key}
	t.Run, t.Label, t.OutputName = r.tag, clip(r.Label), clip(j.target)
	t.Needs.Arch = jobs.NoArch
	if r.Retries == 0 {
		t.Retries = -1
	}
	if len(j.words) > 0 {
		t.Args = j.words[1:]
	}
	return t
}

// equip adds what others need to do a job, and sends its files. It returns why the job can
// only be done here, "" if others can; then t has nothing of that.
func (r *run) equip(t *client.Task, j *job) (stays string, err error) {
	byName := !j.Line && namesInput(r.Command)
	switch {
	case r.baggage.stays != "":
		return r.baggage.stays, nil
	case byName && fixed(j.Name) != "":
		return "it " + fixed(j.Name) + ", and the command wants it by its name", nil
	}
	t.Env, t.Files = r.baggage.env, slices.Clone(r.baggage.files)
	t.Needs = client.Needs{Cores: r.Cores, Memory: r.Memory, Timeout: r.Timeout, Arch: r.baggage.arch}
	if len(j.words) > 0 && j.words[0] != r.Kind {
		t.Program = j.words[0]
	}
	switch {
	case byName:
		r.sends <- struct{}{} // whoever has one gives it back when the run is stopped
		f, err := r.send(r.ctx, j.Name)
		<-r.sends
		if err != nil {
			return "", fmt.Errorf("send the input: %w", err)
		}
		if !slices.ContainsFunc(t.Files, func(g client.TaskFile) bool { return g.Path == f.Path }) {
			t.Files = append(t.Files, f)
		}
	case !j.Line:
		t.Input = client.File(j.Name)
	case !namesInput(r.Command):
		t.Input = client.Bytes([]byte(j.Name + "\n"))
	}
	return "", nil
}
