package command

import (
	"testing"
	"testing/fstest"
)

func TestBlockingSysctl(t *testing.T) {
	for _, tc := range []struct{ max, clone, apparmor, want string }{
		{"15000", "1", "0", ""},
		{"15000", "1", "1", SysctlAppArmor},
		{"15000", "0", "0", SysctlClone},
		{"0", "1", "1", SysctlMaxNamespaces},
	} {
		sys := fstest.MapFS{
			"user/max_user_namespaces":                     {Data: []byte(tc.max + "\n")},
			"kernel/unprivileged_userns_clone":             {Data: []byte(tc.clone + "\n")},
			"kernel/apparmor_restrict_unprivileged_userns": {Data: []byte(tc.apparmor + "\n")},
		}
		if got := blockingSysctl(sys); got != tc.want {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
	if got := blockingSysctl(fstest.MapFS{}); got != "" {
		t.Errorf("without sysctls: got %q", got)
	}
}
