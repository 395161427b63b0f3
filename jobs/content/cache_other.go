//go:build !linux

package content

import "os"

// evictCache and writeBehind control the page cache and writeback on Linux, and do nothing elsewhere.
func evictCache(*os.File) {}

func writeBehind(*os.File) error { return nil }
