package fleet

import "testing"

func TestShapesOf(t *testing.T) {
	for name, want := range map[string][2]int64{
		"c8a.large": {2, 4032}, "m8a.large": {2, 8064}, "r7g.medium": {1, 8064}, "c7i-flex.2xlarge": {8, 16128},
		"c7i.metal-24xl": {96, 193536}, "c5n.xlarge": {4, 0}, "t3.medium": {},
	} {
		if has := shapesOf([]string{name})[name]; [2]int64{int64(has.Cores), has.Memory >> 20} != want {
			t.Errorf("%s has %+v, want cores and MiB %v", name, has, want)
		}
	}
}
