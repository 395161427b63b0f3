package awscloud

import (
	"strings"
	"testing"
)

func TestPlace_withDiskChecksTheImage(t *testing.T) {
	image := Place{Image: "ami-1", RootDevice: "/dev/sda1", RootGiB: 20}
	for name, c := range map[string]struct {
		place   Place
		gib     int
		want    int32
		wantErr string
	}{
		"unset":   {image, 0, 20, ""},
		"larger":  {image, 100, 100, ""},
		"smaller": {image, 19, 20, "must be from 20, the size of image ami-1"},
	} {
		got, err := c.place.WithDisk(c.gib)
		if got.RootGiB != c.want || got.RootDevice != c.place.RootDevice {
			t.Errorf("%s: got %+v, want %d GiB", name, got, c.want)
		}
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got error %v, want %q", name, err, c.wantErr)
		}
	}
}
