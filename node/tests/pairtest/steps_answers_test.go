package pairtest

import (
	"crypto/sha512"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// lookupRoute is the prefix of the peer's lookup of a job.
const lookupRoute = "/peer/jobs/"

// answerRace is a job that gets two answers to one name.
type answerRace struct {
	p             *virtualPair
	job           string
	winner, loser string // the values, by their fate in a merge
}

func newAnswerRace(p *virtualPair) *answerRace {
	r := &answerRace{p: p, job: p.x.submitAgent(), winner: `"yes"`, loser: `"no"`}
	if yes, no := r.rowOf(r.winner), r.rowOf(r.loser); jobs.Merge(yes, no).V1 != yes.V1 {
		r.winner, r.loser = r.loser, r.winner
	}
	return r
}

func (r *answerRace) rowOf(value string) jobs.Job {
	parent := r.p.x.rowOf(jobstest.Must(jobs.ParseID(r.job)))
	spec := jobs.AnswerSpec(&parent, "approval", jobs.Delivered{Sum: sha512.Sum512([]byte(value)), Size: int64(len(value))})
	row, _, err := spec.Job()
	r.p.must(err)
	return row
}

// answerReply is the response to a request for an answer.
type answerReply struct {
	status           int
	durability, text string
}

// start sends a request for the answer, and returns once the nodes are idle. An empty value reads the answer.
func (r *answerRace) start(n *virtualNode, value string) <-chan answerReply {
	req := n.newRequest(http.MethodPut, "/v1/jobs/"+r.job+"/answer?name=approval", value)
	if value == "" {
		req.Method = http.MethodGet
	}

	reply := make(chan answerReply, 1)
	r.p.pending.Go(func() {
		defer close(reply)
		if resp, text, err := n.roundTrip(req); err == nil {
			reply <- answerReply{resp.StatusCode, resp.Header.Get(api.HeaderDurability), string(text)}
		}
	})
	r.p.sleep(0)
	return reply
}

// want checks the status of a reply, and the start of its durability.
func (r *answerRace) want(what string, reply <-chan answerReply, status int, durability string) {
	got := <-reply
	r.p.require(got.status == status && strings.HasPrefix(got.durability, durability), "%s got %+v, want %d %s", what, got, status, durability)
}

// wantValue checks that the nodes serve a value without a delay.
func (r *answerRace) wantValue(value string, nodes ...*virtualNode) {
	for _, n := range nodes {
		began := time.Now()
		got := <-r.start(n, "")
		r.p.require(got.status == http.StatusOK && got.text == value, "%s serves %+v, want %s", n, got, value)
		r.p.require(time.Since(began) < 10*time.Millisecond, "the read at %s took %v", n, time.Since(began))
	}
}

// cross commits an answer at x and one at y, before either node has received the other's.
func (r *answerRace) cross(atX, atY string) (x, y <-chan answerReply) {
	r.p.blockFeeds()
	return r.start(r.p.x, atX), r.start(r.p.y, atY)
}

func TestAnswer_onlyOneOfTwoThatCrossIsConfirmedAndServed(t *testing.T) {
	const both = "both"
	for name, scenario := range map[string]func(*virtualPair, *answerRace){
		"one after the other": func(p *virtualPair, r *answerRace) {
			r.want("the first", r.start(p.x, r.loser), http.StatusOK, both)
			r.want("the second", r.start(p.y, r.winner), http.StatusConflict, "")
			r.wantValue(r.loser, p.x, p.y)
		},
		"the winner arrives first": func(p *virtualPair, r *answerRace) {
			winner, loser := r.cross(r.winner, r.loser)
			p.x.unblockResponses(feedRoute)
			r.want("the winner", winner, http.StatusOK, both)
			p.y.unblockResponses(feedRoute)
			r.want("the loser", loser, http.StatusConflict, "")
			r.wantValue(r.winner, p.x, p.y)
		},
		"the loser's confirmation overtakes the winner": func(p *virtualPair, r *answerRace) {
			winner, loser := r.cross(r.winner, r.loser)
			p.y.unblockResponses(feedRoute)
			r.want("the loser", loser, http.StatusConflict, "")
			r.want("a reader of the loser", r.start(p.y, ""), http.StatusServiceUnavailable, "")
			p.x.unblockResponses(feedRoute)
			r.want("the winner", winner, http.StatusOK, both)
			r.wantValue(r.winner, p.x, p.y)
		},
		"both are read before either arrives": func(p *virtualPair, r *answerRace) {
			winner, loser := r.cross(r.winner, r.loser)
			ofWinner, ofLoser := r.start(p.x, ""), r.start(p.y, "")
			p.y.unblockResponses(feedRoute)
			r.want("a reader of the loser", ofLoser, http.StatusServiceUnavailable, "")
			p.x.unblockResponses(feedRoute)
			r.want("a reader of the winner", ofWinner, http.StatusOK, "")
			r.want("the winner", winner, http.StatusOK, both)
			r.want("the loser", loser, http.StatusConflict, "")
		},
		"neither arrives in time": func(p *virtualPair, r *answerRace) {
			winner, loser := r.cross(r.winner, r.loser)
			r.want("the winner", winner, http.StatusOK, "local")
			r.want("the loser", loser, http.StatusConflict, "")
		},
		"they are equal": func(p *virtualPair, r *answerRace) {
			x, y := r.cross(r.loser, " "+r.loser+"\r\n")
			p.y.unblockResponses(feedRoute)
			p.x.unblockResponses(feedRoute)
			r.want("the answer at x", x, http.StatusOK, both)
			r.want("the answer at y", y, http.StatusOK, both)
			r.wantValue(r.loser, p.x, p.y)
		},
		"an equal one comes after the completion": func(p *virtualPair, r *answerRace) {
			r.want("the first", r.start(p.x, r.winner), http.StatusOK, both)
			p.x.request("PUT", "/v1/leases/"+p.x.leaseByKind("agent").Get(api.HeaderLease), "done")
			p.sleep(time.Second)
			r.want("the equal answer", r.start(p.y, r.winner), http.StatusOK, both)
			r.want("another answer", r.start(p.y, r.loser), http.StatusGone, "")
		},
		"the lookup fails": func(p *virtualPair, r *answerRace) {
			p.y.refuseRequests(lookupRoute)
			r.want("the answer", r.start(p.x, r.loser), http.StatusOK, "local")
			r.want("a reader", r.start(p.x, ""), http.StatusServiceUnavailable, "")
		},
		"the peer has not merged the answer": func(p *virtualPair, r *answerRace) {
			p.x.blockResponses(feedRoute)
			r.start(p.x, r.loser)
			reader := r.start(p.x, "")
			p.sleep(100 * time.Millisecond)
			p.require(len(reader) == 0, "the answer was served before the peer had it")
			p.x.unblockResponses(feedRoute)
			r.want("the reader", reader, http.StatusOK, "")
		},
		"the peer is down": func(p *virtualPair, r *answerRace) {
			p.y.crash()
			p.sleep(5 * time.Second)
			r.want("the answer", r.start(p.x, r.loser), http.StatusOK, "local")
			r.wantValue(r.loser, p.x)
		},
		"a local answer loses after a partition": func(p *virtualPair, r *answerRace) {
			p.partition()
			p.sleep(5 * time.Second)
			r.want("the winner", r.start(p.x, r.winner), http.StatusOK, "local")
			r.want("the loser", r.start(p.y, r.loser), http.StatusOK, "local")
			p.settle()
			r.wantValue(r.winner, p.x, p.y)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runStepPair(t, 1, func(p *virtualPair) { scenario(p, newAnswerRace(p)) })
		})
	}
}
