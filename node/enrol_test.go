package node

import (
	"path/filepath"
	"testing"
	"time"

	"workmanager/node/service/keys"
)

func TestEnrol_rejectsInstanceNames(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	made, err := keys.Init(dir, []keys.Host{{Node: "a"}, {Node: "b"}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	const id = "i-0123456789abcdef0"
	n := openNode(t, Parts{}, nil)
	k, err := keys.Open(keys.Files{Dir: filepath.Join(dir, "a")}, time.Now, n.log)
	if err != nil {
		t.Fatal(err)
	}
	g := guardedKeys{k, n, false}
	if _, _, ok := g.Enrol(made.Tokens[keys.Worker], id); !ok {
		t.Error("without a fleet the name is one as any other")
	}
	g.hasInstances = true
	if _, _, ok := g.Enrol(made.Tokens[keys.Worker], id); ok {
		t.Error("a token buys an instance's name")
	}
	if _, _, ok := g.Enrol(made.Tokens[keys.Worker], "w1"); !ok {
		t.Error("a token buys no name at all")
	}
}
