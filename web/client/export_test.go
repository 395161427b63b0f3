package client

import "time"

var ServeWorker = serveWorker

func init() { peerProbeTimeout = time.Minute }
