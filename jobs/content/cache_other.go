//go:build !linux

package content

import "os"

func uncache(*os.File) {}

func writeBehind(*os.File) error { return nil }
