//go:build !linux

package content

import "os"

func evictCache(*os.File) {}

func writeBehind(*os.File) error { return nil }
