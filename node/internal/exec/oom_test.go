package exec

import (
	"testing"
	"testing/fstest"
)

func TestFindOOMKiller_countsTheKillsOfTheOwnCgroup(t *testing.T) {
	const (
		v2     = "30 24 0:26 / /cg rw - cgroup2 cgroup2 rw\n"
		hybrid = "30 24 0:26 / /cg/unified rw - cgroup2 cgroup2 rw\n32 24 0:28 / /cg/memory rw - cgroup cgroup rw,memory\n"

		twoKills, fiveKills = "oom 8\noom_kill 2\noom_group_kill 1\n", "oom 8\noom_kill 5\n"
		machineKills        = 9
	)
	for _, c := range []struct {
		name, cgroup, mounts string
		files                map[string]string
		kills                int64
		killsGroup           bool
	}{
		{"no cgroup", "", "", nil, machineKills, false},
		{"v2, root", "0::/\n", v2, map[string]string{"a/memory.events.local": twoKills}, machineKills, false},
		{"v2", "0::/a/b\n", v2, map[string]string{"a/b/memory.events.local": twoKills, "a/b/memory.events": fiveKills, "a/memory.events.local": fiveKills, "a/b/memory.oom.group": "0\n"}, 2, false},
		{"v2, no controller", "0::/a/b\n", v2, map[string]string{"a/memory.events.local": fiveKills}, 5, false},
		{"pod", "0::/\n", v2, map[string]string{"memory.events.local": twoKills, "memory.oom.group": "1\n"}, 2, true},
		{"v1", "4:memory:/a\n0::/\n", hybrid, map[string]string{"memory/a/memory.oom_control": "oom_kill_disable 1\nunder_oom 0\noom_kill 2\n"}, 2, false},
		{"v1 before Linux 4.13", "4:memory:/a\n", hybrid, map[string]string{"memory/a/memory.oom_control": "oom_kill_disable 1\n"}, machineKills, false},
	} {
		root := fstest.MapFS{
			"proc/vmstat":         {Data: []byte("pgfault 1\noom_kill 9\nnuma_hit 7\n")},
			"proc/self/cgroup":    {Data: []byte(c.cgroup)},
			"proc/self/mountinfo": {Data: []byte(c.mounts)},
		}
		for name, text := range c.files {
			root["cg/"+name] = &fstest.MapFile{Data: []byte(text)}
		}

		k := FindOOMKiller(root)
		if k.Kills() != c.kills || k.MachineKills() != machineKills || k.KillsGroup != c.killsGroup {
			t.Errorf("%s: got %d and %d kills, KillsGroup = %v; want %d and %d, %v", c.name, k.Kills(), k.MachineKills(), k.KillsGroup, c.kills, machineKills, c.killsGroup)
		}
	}
}

func TestFindOOMKiller_countsNothingWithoutProc(t *testing.T) {
	if k := FindOOMKiller(fstest.MapFS{}); k.Kills() != 0 || k.MachineKills() != 0 || k.KillsGroup {
		t.Errorf("got %d and %d kills, KillsGroup = %v; want none", k.Kills(), k.MachineKills(), k.KillsGroup)
	}
}
