//go:build !linux

package blobstore

import "os"

// evictCache and writeBehind control the page cache and writeback on Linux, and do nothing elsewhere.
func evictCache(*os.File) {}

func writeBehind(*os.File) error { return nil }
