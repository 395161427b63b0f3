package sync

import (
	"context"
	"net/http"

	"workmanager/jobs/replica"
)

// OrderConfirmer is an optional part of a Dispatcher. It answers the peer's AskOrder.
type OrderConfirmer interface {
	ConfirmOrder(ctx context.Context, questions []replica.OrderQuestion) ([]replica.OrderAnswer, error)
}

type orderCall struct {
	caller
	Questions []replica.OrderQuestion `json:"questions"`
}

func (orderCall) MaxBody() int64 { return 8 << 20 }

// AskOrder asks the peer whether jobs of groups may start, and returns one answer per question.
// The error wraps ErrNoPeer if the peer does not respond.
func (e *Engine) AskOrder(ctx context.Context, questions []replica.OrderQuestion) ([]replica.OrderAnswer, error) {
	var answers []replica.OrderAnswer
	if err := e.net.call(ctx, callTimeout, http.MethodPost, "/peer/order", orderCall{e.net.caller, questions}, &answers); err != nil {
		return nil, err
	}
	if len(answers) != len(questions) {
		return nil, errInvalidResponse
	}
	return answers, nil
}

func (s *server) serveOrder(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *orderCall) (any, error) {
		confirmer, ok := s.dispatcher.(OrderConfirmer)
		if !ok {
			return nil, errNoDispatcher
		}
		return confirmer.ConfirmOrder(ctx, c.Questions)
	})
}
