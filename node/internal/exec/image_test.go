package exec

import (
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

// buildImageSamples compiles programs and libraries in a new current directory.
func buildImageSamples(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs gcc on Linux")
	}
	t.Chdir(t.TempDir())
	const script = `
echo 'const char *who(void) { return WHO; }' >foo.c
echo 'int puts(const char *); const char *who(void); int main(void) { return puts(who()) < 0; }' >tool.c
gcc -c tool.c
gcc -shared -fPIC -DWHO='"operator"' -Wl,-soname,libfoo.so.1 -o libfoo.so foo.c
gcc -o tool tool.o libfoo.so
gcc -o odd tool.o libfoo.so -Wl,-rpath,'$ORIGIN',--dynamic-linker,/lib/ld-musl.so.1
needs() { # PROGRAM SONAME VERSION
	echo "$3 { global: who; };" >versions
	gcc -shared -fPIC -DWHO='""' -Wl,-soname,$2,--version-script,versions -o stub.so foo.c
	gcc -o $1 tool.o stub.so
}
needs new libm.so.6 GLIBC_2.38
needs newer libm.so.6 GLIBC_2.42
needs gcrypt libgcrypt.so.20 GCRYPT_1.6
echo '#!/usr/bin/python3.11' >old.py
echo '#!/usr/bin/python3.13' >new.py
echo '#!/usr/bin/env -S node --harmony' >script.js
echo '#!/usr/bin/env python3' >script.py`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestImageWarnings(t *testing.T) {
	buildImageSamples(t)
	for files, wants := range map[string][]string{
		"tool":           {"tool needs libfoo.so.1, which is not in plain Debian 12 or Debian 13:"},
		"tool libfoo.so": nil,
		"new":            {"new needs GLIBC_2.38, but plain Debian 12 has only GLIBC_2.36:"},
		"newer":          {"plain Debian 12 has only GLIBC_2.36, and plain Debian 13 has only GLIBC_2.41:"},
		"gcrypt":         {"libgcrypt.so.20, which is not in plain Debian 13:"},
		"old.py":         {"python3.11, which is not in plain Debian 13:"},
		"new.py":         {"python3.13, which is not in plain Debian 12:"},
		"odd libfoo.so":  {"the loader /lib/ld-musl.so.1", "searches $ORIGIN"},
		"script.js":      {"the interpreter node"},
		"script.py":      nil,
	} {
		names := strings.Fields(files)
		got := ImageWarnings(names[0], names)
		if len(got) != len(wants) {
			t.Errorf("%s: warnings %q, want %q", files, got, wants)
			continue
		}
		for i, want := range wants {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: warning %q, want %q", files, got[i], want)
			}
		}
	}
}
