//go:build !linux

package content

import "os"

func uncache(*os.File) {}
