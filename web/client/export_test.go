package client

import "time"

var ServeWorker = serveWorker

func init() { stuckLimit = 2 * time.Second }
