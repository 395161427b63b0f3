package ec2_test

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"workmanager/ec2"
)

func TestStandardVCPUs_agreesWithSetup(t *testing.T) {
	for name, want := range map[string]int{
		"t4g.small": 2, "t3.nano": 2, "t3a.medium": 2, "t2.micro": 1, "t2.medium": 2, "c8a.medium": 1, "is4gen.medium": 1,
		"c7i-flex.large": 2, "z1d.xlarge": 4, "im4gn.2xlarge": 8, "m7i.48xlarge": 192, "c7i.metal-24xl": 96,
		"c5.metal": 0, "g5.xlarge": 0, "inf2.xlarge": 0, "trn1.2xlarge": 0, "hpc7a.12xlarge": 0, "mac2.metal": 0, "dl1.24xlarge": 0,
	} {
		if got := ec2.StandardVCPUs(name); got != want {
			t.Errorf("StandardVCPUs(%s) = %d, want %d", name, got, want)
		}
		out, err := exec.CommandContext(t.Context(), "sh", "-c", `. ../scripts/setup/quota.sh; vcpus "$0"`, name).CombinedOutput()
		if err != nil || strings.TrimSpace(string(out)) != strconv.Itoa(want) {
			t.Errorf("quota.sh: vcpus %s = %q, %v, want %d", name, out, err, want)
		}
	}
}
