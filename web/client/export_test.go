package client

import "time"

func init() { stuckLimit = 2 * time.Second }
