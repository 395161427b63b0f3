package client

import "time"

var ServeWorker = serveWorker

func init() { oldNodeTimeout = time.Minute }
