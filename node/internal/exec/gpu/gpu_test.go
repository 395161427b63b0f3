package gpu

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDivide(t *testing.T) {
	const (
		unset = "unset"
		three = `printf 'GPU 0: T4 (UUID: GPU-a)\nGPU 1: T4 (UUID: GPU-b)\nGPU 2: T4 (UUID: GPU-c)\n'`
		mig   = `printf 'GPU 0: A100 (UUID: GPU-a)\n  MIG 1g.5gb  Device  0: (UUID: MIG-x)\n  MIG 1g.5gb  Device  1: (UUID: MIG-y)\nGPU 1: A100 (UUID: GPU-b)\n'`
	)
	for _, tc := range []struct {
		variable, tool string
		perSlot        int
		want           string // the slots separated by spaces, or a part of the error
	}{
		{unset, three, 1, "0 1 2"},
		{unset, three, 2, "0,1"},
		{unset, three, 4, "nvidia-smi lists 3 GPUs"},
		{unset, mig, 1, "MIG-x MIG-y 1"},
		{unset, "echo 'No devices were found'; exit 6", 1, `nvidia-smi failed: "No devices were found"`},
		{unset, "", 1, "nvidia-smi is not on the PATH"},
		{"7, 3,3,GPU-1a-2b,", three, 1, "7 3 GPU-1a-2b"},
		{"2,-1,1", three, 1, "2"},
		{"", three, 1, `CUDA_VISIBLE_DEVICES="" lists 0 GPUs`},
		{"NoDevFiles", three, 1, "lists 0 GPUs"},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		t.Setenv(Variable, tc.variable)
		if tc.variable == unset {
			os.Unsetenv(Variable)
		}
		if tc.tool != "" {
			if err := os.WriteFile(filepath.Join(dir, "nvidia-smi"), []byte("#!/bin/sh\n"+tc.tool), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		slots, _, err := Divide(t.Context(), RunHere, tc.perSlot)
		if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && strings.Join(slots, " ") != tc.want {
			t.Errorf("%+v: got %q, %v", tc, slots, err)
		}
	}
}
