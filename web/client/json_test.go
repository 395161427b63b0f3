package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	"workmanager/web/client"
)

func TestJSONHandler_decodesInputAndEncodesResult(t *testing.T) {
	errBusy := errors.New("busy")
	handle := client.JSONHandler(func(_ context.Context, args struct{ Name string }, _ client.Leased) (any, error) {
		switch args.Name {
		case "none":
			return nil, nil
		case "busy":
			return "ignored", errBusy
		case "nan":
			return math.NaN(), nil
		}
		return args.Name, nil
	})
	for input, want := range map[string]struct {
		output string
		err    error
	}{
		`{"name":"Ann","age":7}`: {output: `"Ann"`},
		``:                       {output: `""`},
		`{"name":"none"}`:        {},
		`{"name":"busy"}`:        {err: errBusy},
		`{"name":"nan"}`:         {err: client.ErrFinal},
		`{"name":7}`:             {err: client.ErrFinal},
		`{} {}`:                  {err: client.ErrFinal},
	} {
		var output []byte
		r, err := handle(t.Context(), strings.NewReader(input), client.Leased{})
		if r != nil {
			output, _ = io.ReadAll(r)
		}
		if string(output) != want.output || !errors.Is(err, want.err) {
			t.Errorf("input %s: got %q, %v; want %q, %v", input, output, err, want.output, want.err)
		}
	}
}

func TestJSON_encodingErrorFailsSubmit(t *testing.T) {
	c := &client.Client{URLs: []string{"a"}, HTTP: &http.Client{Transport: inProcess{}}}
	_, err := c.Submit(t.Context(), client.Task{Kind: "k", Input: client.JSON(math.NaN())})
	if _, ok := errors.AsType[*json.UnsupportedValueError](err); !ok || errors.Is(err, client.ErrUnreachable) {
		t.Errorf("Submit = %v, want the error of encoding/json", err)
	}
}
