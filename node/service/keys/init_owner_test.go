package keys

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestChanges_byRootStayReadableForTheNodesUser(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	const nobody = 65534
	dir, _ := cluster(t)
	giveErr := filepath.Walk(dir, func(name string, _ fs.FileInfo, err error) error {
		return errors.Join(err, os.Chown(name, nobody, nobody))
	})
	_, _, tokenErr := CreateToken(dir, Client, "alice", 0, time.Now())
	_, renewErr := Renew(dir, nil, NodeTTL, time.Now())
	walkErr := filepath.Walk(dir, func(name string, fi fs.FileInfo, err error) error {
		if err == nil && fi.Sys().(*syscall.Stat_t).Uid != nobody {
			t.Errorf("%s does not belong to the node's user", name)
		}
		return err
	})
	if err := errors.Join(giveErr, tokenErr, renewErr, walkErr); err != nil {
		t.Fatal(err)
	}
}
