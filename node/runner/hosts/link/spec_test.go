package link

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestParseSSH_validHosts(t *testing.T) {
	for _, c := range []struct {
		text, name string
		count      int
		end        string // of the command
	}{
		{"h1", "h1", 0, "-- h1 sh"},
		{" 4/ann@h2 ", "ann@h2", 4, "-- ann@h2 sh"},
		{"ann@corp@h2:2222", "ann@corp@h2:2222", 0, "-p 2222 -- ann@corp@h2 sh"},
		{"fe80::1", "fe80::1", 0, "-- fe80::1 sh"},
		{"[::1]", "[::1]", 0, "-- ::1 sh"},
		{"ann@[::1]:22", "ann@[::1]:22", 0, "-p 22 -- ann@::1 sh"},
		{"2/ssh://ann@[::1]:22", "ssh://ann@[::1]:22", 2, "-- ssh://ann@[::1]:22 sh"},
	} {
		s, err := ParseSSH(c.text, nil)
		if line := strings.Join(s.Command, " "); err != nil || s.Name != c.name || s.Count != c.count || !strings.HasSuffix(line, c.end) {
			t.Errorf("ParseSSH(%q) = %+v, %v", c.text, s, err)
		}
	}
}

func TestParseSSH_setsConnectTimeoutOnlyIfUserHasNone(t *testing.T) {
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip(err)
	}
	config := filepath.Join(t.TempDir(), "it's config")
	if err := os.WriteFile(config, []byte("Host slow\nConnectTimeout 77\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	fallback := "10"
	if hasTerminal() {
		fallback = "30"
	}
	for host, want := range map[string]string{"ann@slow:2222": "77", "other": fallback} {
		s, err := ParseSSH(host, []string{"ssh", "-G", "-F", config}) // prints its options and does not connect
		if err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command(s.Command[0], s.Command[1:]...).Output()
		if err != nil || !strings.Contains(string(out), "\nconnecttimeout "+want+"\n") {
			t.Errorf("%s: %v; want a timeout of %s in:\n%s", host, err, want, out)
		}
	}
}

func TestParseSSH_invalidHosts(t *testing.T) {
	for text, want := range map[string]string{
		"-v": "hyphen", "2/-v": "hyphen", "ann@-v": "hyphen", "[-v]:22": "hyphen",
		"": "commas", "4/": "commas", "ann@": "commas", "ann@:22": "commas", "h1 h2": "commas", "h1;h2": "commas",
		"0/h1": "from 1 to 4096", "99999999999999999999/h1": "from 1 to 4096", "h1:0": "port", "h1:65536": "port",
	} {
		if _, err := ParseSSH(text, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseSSH(%q): %v; want an error with %q", text, err, want)
		}
	}
}

func TestParseVia_execsOnlySimpleCommands(t *testing.T) {
	for text, want := range map[string]string{"2/docker exec -i box sh": "exec docker exec -i box sh", "/bin/sh": "exec /bin/sh", "A=1 sh": "A=1 sh", "cd x; sh": "cd x; sh", "exec sh": "exec sh"} {
		if s, err := ParseVia(text); err != nil || s.Command[2] != want {
			t.Errorf("ParseVia(%q) = %+v, %v; want the line %q", text, s, err, want)
		}
	}
}

// FuzzParseSSH checks that no host name becomes an option of ssh or a part of the remote command.
func FuzzParseSSH(f *testing.F) {
	for _, seed := range []string{"h1", "4/ann@h2:22", "[::1]:22", "[]-v", "@[-]", "1/2/3", "4/ ", "h\x00", "[]:1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseVia(text) // must not panic
		s, err := ParseSSH(text, nil)
		if err != nil {
			return
		}
		end := s.Command[slices.Index(s.Command, "--")+1:]
		if len(end) != 2 || end[1] != "sh" || end[0] == "" || end[0][0] == '-' || strings.ContainsAny(end[0], " \n\x00;$`") || s.Count < 0 || s.Count > maxCPUs {
			t.Errorf("ParseSSH(%q) = %+v", text, s)
		}
	})
}
