package exec

import (
	"bytes"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lib/textfile"
	"workmanager/jobs/registry"
)

// "workmanager program add" registers a program: it uploads the program and its --with files for workers to run.
// This file warns of a program that would not start on an EC2 worker. The default machine images
// are plain Debian: the required packages, apt, systemd, OpenSSH, cloud-init and their dependencies. The command does
// not know which release a fleet boots, so each warning names the releases that it applies to.

// Every release has these loaders, libraries and interpreters.
var (
	imageLoaders = []string{"/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"}

	imageLibraries = strings.Fields(`
		ld-linux-x86-64.so.2 ld-linux-aarch64.so.1 libc.so.6 libm.so.6 libmvec.so.1 libdl.so.2 libpthread.so.0
		librt.so.1 libresolv.so.2 libutil.so.1 libanl.so.1 libnsl.so.1 libgcc_s.so.1 libstdc++.so.6
		libacl.so.1 libattr.so.1 libaudit.so.1 libblkid.so.1 libbsd.so.0 libbz2.so.1.0 libcap.so.2 libcap-ng.so.0
		libcom_err.so.2 libcrypt.so.1 libcrypto.so.3 libdb-5.3.so libedit.so.2 libexpat.so.1 libffi.so.8
		libgmp.so.10 libgnutls.so.30 libgssapi_krb5.so.2 libhogweed.so.6
		libidn2.so.0 libjson-c.so.5 libk5crypto.so.3 libkeyutils.so.1 libkrb5.so.3 liblz4.so.1 liblzma.so.5
		libmd.so.0 libmount.so.1 libncursesw.so.6 libnettle.so.8 libp11-kit.so.0 libpam.so.0 libpcre2-8.so.0
		libreadline.so.8 libseccomp.so.2 libselinux.so.1 libsmartcols.so.1 libsqlite3.so.0 libssl.so.3
		libsystemd.so.0 libtasn1.so.6 libtinfo.so.6 libtirpc.so.3 libudev.so.1 libuuid.so.1
		libxxhash.so.0 libyaml-0.so.2 libz.so.1 libzstd.so.1`)

	imageInterpreters = []string{"sh", "bash", "dash", "awk", "mawk", "sed", "perl", "python3"}
)

// debianRelease describes what differs between the images.
type debianRelease struct {
	name      string
	libraries []string          // in addition to imageLibraries
	python    string            // in addition to imageInterpreters
	versions  map[string]string // the newest symbol version of each family in glibc, libstdc++ and libgcc
}

var debianReleases = []debianRelease{
	{
		name:      "Debian 12",
		libraries: []string{"libgcrypt.so.20", "libgpg-error.so.0", "libunistring.so.2"},
		python:    "python3.11",
		versions:  map[string]string{"GLIBC": "2.36", "GLIBCXX": "3.4.30", "CXXABI": "1.3.13", "GCC": "12.0.0"},
	},
	{
		name:      "Debian 13",
		libraries: []string{"libunistring.so.5"},
		python:    "python3.13",
		versions:  map[string]string{"GLIBC": "2.41", "GLIBCXX": "3.4.33", "CXXABI": "1.3.15", "GCC": "14.0.0"},
	},
}

// releasesWithout returns the releases for which has is false, as in "Debian 12 or Debian 13", or "".
func releasesWithout(has func(debianRelease) bool) string {
	var names []string
	for _, r := range debianReleases {
		if !has(r) {
			names = append(names, r.name)
		}
	}
	return strings.Join(names, " or ")
}

// ImageWarnings returns the reasons why a program may not start on a default EC2 image. files has
// the local paths of all registered files, and program is an element of files or "".
func ImageWarnings(program string, files []string) (warnings []string) {
	var attached []string
	for _, name := range files {
		if registry.IsLibrary(name) {
			attached = append(attached, LibraryNames(name)...)
		}
	}
	for _, name := range files {
		problems := binaryProblems(name, attached)
		if interpreter := interpreterName(name); name == program && interpreter != "" && !slices.Contains(imageInterpreters, interpreter) {
			if releases := releasesWithout(func(r debianRelease) bool { return r.python == interpreter }); releases != "" {
				problems = append(problems, fmt.Sprintf("needs the interpreter %s, which is not in plain %s: install it on the workers; on EC2, use an image that has it (--ami)", interpreter, releases))
			}
		}
		for _, problem := range problems {
			warnings = append(warnings, name+" "+problem)
		}
	}
	return warnings
}

// interpreterName returns the base name of a script's interpreter, even if it is started through env, or "".
func interpreterName(script string) string {
	for _, word := range ReadShebang(script) {
		if name := path.Base(word); name != "env" && !strings.HasPrefix(word, "-") && !strings.Contains(word, "=") {
			return name
		}
	}
	return ""
}

// binaryProblems returns an ELF file's dependencies that a default image lacks and the libraries named in
// attached do not satisfy. It returns nil if the file is not ELF.
func binaryProblems(name string, attached []string) (problems []string) {
	f, err := elf.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type != elf.PT_INTERP {
			continue
		}
		text, _ := io.ReadAll(io.LimitReader(p.Open(), 4096)) // after a read error the path is incomplete, and is reported below
		if loader := strings.TrimRight(string(text), "\x00"); !slices.Contains(imageLoaders, loader) {
			problems = append(problems, fmt.Sprintf("needs the loader %s, which is not in plain Debian: link it statically, or build it on Debian", loader))
		}
	}

	// The lookups below fail only for static or malformed files, which need no libraries.
	needed, _ := f.ImportedLibraries()
	for _, library := range needed {
		if slices.Contains(imageLibraries, library) || slices.Contains(attached, path.Base(library)) {
			continue
		}
		if releases := releasesWithout(func(r debianRelease) bool { return slices.Contains(r.libraries, library) }); releases != "" {
			problems = append(problems, fmt.Sprintf("needs %s, which is not in plain %s: copy the library here and add --with %s, or link statically", library, releases, path.Base(library)))
		}
	}

	newest := map[string]string{} // the newest symbol version required from each family
	needs, _ := f.DynamicVersionNeeds()
	for _, need := range needs {
		for _, dep := range need.Needs {
			family, version, _ := strings.Cut(dep.Dep, "_")
			// replaced means that an attached library is used instead of the image's. That does not work for glibc,
			// which must match the image's loader.
			replaced := family != "GLIBC" && slices.Contains(attached, need.Name)
			if !replaced && dep.Flags&elf.VER_FLG_WEAK == 0 && isNewerVersion(version, newest[family]) {
				newest[family] = version
			}
		}
	}
	for family, version := range newest {
		var limits []string
		for _, r := range debianReleases {
			if has, known := r.versions[family]; known && isNewerVersion(version, has) {
				limits = append(limits, fmt.Sprintf("plain %s has only %s_%s", r.name, family, has))
			}
		}
		if len(limits) > 0 {
			problems = append(problems, fmt.Sprintf("needs %s_%s, but %s: build it on the workers' release, or link it statically", family, version, strings.Join(limits, ", and ")))
		}
	}

	rpath, _ := f.DynString(elf.DT_RPATH)
	runpath, _ := f.DynString(elf.DT_RUNPATH)
	for _, dir := range strings.FieldsFunc(strings.Join(append(rpath, runpath...), ":"), func(r rune) bool { return r == ':' }) {
		if !path.IsAbs(dir) {
			problems = append(problems, fmt.Sprintf("searches %s for libraries, where a client's files could replace them: link it without that rpath; --with libraries are found without one", dir))
		}
	}
	slices.Sort(problems)
	return problems
}

// isNewerVersion reports whether the dotted version a is greater than b. Non-numeric parts count as 0.
func isNewerVersion(a, b string) bool {
	return slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), func(x, y string) int {
		m, _ := strconv.Atoi(x)
		n, _ := strconv.Atoi(y)
		return m - n
	}) > 0
}

// StartProblem returns why no worker could execute the file, or "" if the file is a Linux
// executable or a valid script.
func StartProblem(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", fmt.Errorf("read the program: %w", err)
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, 256))
	first, _, _ := bytes.Cut(head, []byte("\n"))
	switch script := bytes.HasPrefix(first, []byte("#!")); {
	case err != nil:
		return "", fmt.Errorf("read the program: %w", err)
	case script && bytes.Contains(first, []byte("\r")):
		return name + " has Windows line endings (CRLF) and would not start; save it with LF", nil
	case !bytes.Equal(textfile.Decode(head), head):
		return name + " has a byte order mark or is UTF-16, and would not start; save it as plain UTF-8", nil
	case !script && !bytes.HasPrefix(head, []byte("\x7fELF")):
		return name + " is neither a Linux executable nor a script with a shebang line such as #!/bin/sh", nil
	}
	return "", nil
}
