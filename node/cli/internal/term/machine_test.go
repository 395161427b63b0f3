package term

import (
	"strings"
	"testing"
)

func TestNameOf_anyHostnameGivesValidUniqueName(t *testing.T) {
	seen := map[string]string{}
	for _, host := range []string{
		"pc", "my-host.example.org", "my_host", "my-host", "büro-pc", "baro-pc", "_", "...", "日本", "日木", "a b", "x\n",
		strings.Repeat("a", 63), strings.Repeat("a", 64), strings.Repeat("a", 65), strings.Repeat("ü", 64), "",
	} {
		name := WorkerName(host)
		if err := CheckWorkerName(name); err != nil || name == "" || strings.HasPrefix(name, "-") {
			t.Errorf("the worker of host %q is called %q: %v", host, name, err)
		}
		if other, ok := seen[name]; ok {
			t.Errorf("the workers of hosts %q and %q are both called %q", host, other, name)
		}
		seen[name] = host
	}
	if got := WorkerName("my-host.example.org"); got != "my-host.example.org" {
		t.Errorf("a name that needs no change became %q", got)
	}
	if got := WorkerName("my_host"); !strings.HasPrefix(got, "my-host-") {
		t.Errorf("my_host became %q", got)
	}
}
