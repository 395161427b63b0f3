package pairtest

import (
	"io"
	"testing"
	"time"
)

func TestRun_stopsWithinFiveSecondsWhateverClientsDo(t *testing.T) {
	stop := func(p *virtualPair) time.Duration {
		begin := time.Now()
		p.x.stop()
		took := time.Since(begin)
		p.x.restart()
		return took
	}
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		took := stop(p)
		p.require(took < time.Second, "an idle node stopped after %v", took)
		p.settle()

		const headers = " HTTP/1.1\r\nHost: localhost\r\n"
		for _, request := range []string{
			"",
			"GET /v1/status" + headers,
			"GET /v1/results?wait=50s" + headers + "\r\n",
			"GET /v1/events" + headers + "\r\n",
			"PUT /enqueue?iterations=1" + headers + "Content-Length: 1000\r\n\r\nincomplete",
			"POST /v1/jobs/batch" + headers + "Content-Length: 1000\r\n\r\n{",
		} {
			conn, err := p.x.connect(p.ctx, nil)
			p.must(err)
			if request != "" { // a pipe blocks even an empty write
				_, err = io.WriteString(conn, request) // no response is read
				p.must(err)
			}
		}
		p.sleep(time.Millisecond)
		took = stop(p)
		p.require(took < 5*time.Second, "a node with stalled clients stopped after %v", took)
	})
	if err != nil {
		t.Error(err)
	}
}
