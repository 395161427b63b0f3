package server

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"log/slog"
	"strconv"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/upload"
)

// lineReader parses the lines of a batch. The common forms of a hash job and of a program job, objects of a few
// plain strings and integers, have a fast path. Any other line, including every invalid one, goes through the
// parser for single jobs, so that both routes agree. See BenchmarkLine and FuzzBatchLine.
type lineReader struct {
	max int64 // size limit for the data, in bytes
	// receive stores the input of a program job, or returns why it cannot.
	receive func(data []byte) (jobs.Upload, error)
	decoded []byte // the data that parseFast has decoded
}

func (p *lineReader) read(line []byte) (l submission, err error) {
	l, ok := p.parseFast(line)
	switch {
	case !ok:
		return p.parseSlow(line)
	case l.isProgram:
		l.Retries = jobs.DefaultRetries
		l.OmitsRetries, l.OmitsTimeout = true, true
		l.Input, err = p.receive(p.decoded)
	default:
		l.v1 = sha512.Sum512(p.decoded)
	}
	return l, err
}

// parseSlow reads any line. Even after an error, l.Group.Key is set if the parser got as far as the group.
func (p *lineReader) parseSlow(line []byte) (l submission, err error) {
	data := upload.NewData(p.max)
	defer data.Release()
	data.Hold(len(line))
	m := newJobDecoder(data)

	if err = m.object.Parse(line); err != nil {
		l.Group.Key = m.sub.Group.Key
		return l, explainDataLimit(explainLine(line, err), p.max)
	}

	var wrong problems
	l = m.finish(&wrong)
	if !l.isProgram && !m.found["iterations"] {
		wrong.add(errMissing("body", "iterations", iterationsRange))
	}

	switch err = wrong.err(); {
	case err != nil:
	case l.isProgram:
		l.Input, err = p.receive(data.Held())
	default:
		l.v1 = data.V1()
	}
	return l, err
}

// parseFast parses a line of a common form, and leaves its data in p.decoded. ok is false for any other line, valid or not.
func (p *lineReader) parseFast(b []byte) (l submission, ok bool) {
	// Each JSON member has a bit in "seen".
	const data, iterations, key, priority, checkpoints, kind = 1, 2, 4, 8, 16, 32
	seen := 0
	i := skipSpace(b, 0)
	if i == len(b) || b[i] != '{' {
		return l, false
	}

	for i++; ; i++ {
		i = skipSpace(b, i)
		var member int
		switch rest := b[i:]; {
		case hasPrefix(rest, `"data"`):
			member, i = data, i+6
		case hasPrefix(rest, `"iterations"`):
			member, i = iterations, i+12
		case hasPrefix(rest, `"key"`):
			member, i = key, i+5
		case hasPrefix(rest, `"priority"`):
			member, i = priority, i+10
		case hasPrefix(rest, `"checkpoints"`):
			member, i = checkpoints, i+13
		case hasPrefix(rest, `"kind"`):
			member, i = kind, i+6
		default:
			return l, false
		}

		if i = skipSpace(b, i); i == len(b) || b[i] != ':' || seen&member != 0 {
			return l, false
		}
		seen |= member
		i = skipSpace(b, i+1)

		switch member {
		case data, key, kind:
			if i == len(b) || b[i] != '"' {
				return l, false
			}
			i++
			n := bytes.IndexByte(b[i:], '"')
			if n <= 0 {
				return l, false
			}
			switch text := b[i : i+n]; member {
			case data:
				ok = p.decodeData(text)
			case key:
				l.key, ok = parseUnescapedKey(text)
			case kind:
				l.isProgram = true
				l.Action.Kind = string(text)
				ok = jobs.CheckKind("body", l.Action.Kind) == nil
			}
			if !ok {
				return l, false
			}
			i += n + 1
		default:
			n := i
			var v uint64
			for ; i < len(b) && i-n < 16 && b[i] >= '0' && b[i] <= '9'; i++ {
				v = v*10 + uint64(b[i]-'0')
			}
			if i == n || b[n] == '0' && i-n > 1 {
				return l, false
			}
			switch member {
			case priority:
				if v > jobs.MaxPriority {
					return l, false
				}
				l.Priority = int(v)
			case checkpoints:
				if v > jobs.MaxKeep {
					return l, false
				}
				l.checkpoints = int(v)
			default:
				if v < 1 || v > jobs.MaxIterations {
					return l, false
				}
				l.iterations = v
			}
		}

		if i = skipSpace(b, i); i == len(b) {
			return l, false
		}
		switch b[i] {
		case ',':
		case '}':
			isHashJob := seen&(data|iterations|kind) == data|iterations
			isProgramJob := seen&(data|iterations|checkpoints|kind) == data|kind
			isComplete := isHashJob || isProgramJob
			return l, isComplete && skipSpace(b, i+1) == len(b)
		default:
			return l, false
		}
	}
}

// decodeData decodes the base64 text s into p.decoded. It reports whether s is valid.
func (p *lineReader) decodeData(s []byte) bool {
	n := len(s)
	if n&3 != 0 || int64(n/4*3) > p.max {
		return false
	}
	if need := n / 4 * 3; cap(p.decoded) < need {
		p.decoded = make([]byte, max(need, 1<<10))
	}
	m, ok := upload.DecodeBase64(p.decoded[:cap(p.decoded)], s)
	p.decoded = p.decoded[:m]
	return ok
}

func parseUnescapedKey(s []byte) (string, bool) {
	if len(s) > jobs.MaxKeyBytes {
		return "", false
	}
	for _, c := range s {
		if c < 0x21 || c > 0x7E || c == '\\' {
			return "", false
		}
	}
	return string(s), true
}

func hasPrefix(b []byte, s string) bool { return len(b) >= len(s) && string(b[:len(s)]) == s }

// skipSpace returns the index of the first byte at or after i that is not JSON white space.
func skipSpace(b []byte, i int) int {
	for i < len(b) && (b[i] == ' ' || b[i] == '\t' || b[i] == '\r' || b[i] == '\n') {
		i++
	}
	return i
}

// appendReply appends the api.BatchLine of an accepted job. It encodes by hand, because BenchmarkBatch takes
// 1.4 times as long with encoding/json.
func appendReply(b []byte, line int64, out *jobs.Outcome) []byte {
	b = append(b, `{"line":`...)
	b = strconv.AppendInt(b, line, 10)
	b = append(b, `,"id":"`...)
	b = appendID(b, out.Job.ID)
	b = append(b, `","state":"`...)
	b = append(b, jobs.StateOf(out.Job.Rank, false)...)
	b = append(b, `","durability":"`...)
	b = append(b, out.Durability.String()...)

	if out.Ticket != "" {
		b = append(b, `","lease":"`...)
		b = append(b, out.Ticket...)
	}
	if out.Existed {
		return append(b, "\",\"existed\":true}\n"...)
	}
	return append(b, "\"}\n"...)
}

func appendError(ctx context.Context, log *slog.Logger, b []byte, line int64, err error) []byte {
	err = maskIfDisconnected(ctx, log, err)
	p, _ := problemOf(err)
	if _, isClientError := errors.AsType[*jobs.Error](err); !isClientError {
		log.Error("a line of a batch failed", "line", line, "err", err)
	}
	return appendLine(b, api.BatchLine{Line: line, Error: &p})
}

// appendDurabilityError appends the reply to a line whose job is committed, but not as durable
// as required.
func appendDurabilityError(b []byte, line int64, out *jobs.Outcome) []byte {
	p, _ := problemOf(out.Err)
	return appendLine(b, api.BatchLine{
		Line: line, ID: out.Job.ID.String(), State: string(jobs.StateOf(out.Job.Rank, false)),
		Durability: out.Durability.String(), Existed: out.Existed, Error: &p,
	})
}

func appendLine[Line api.BatchLine | *partialLine](b []byte, l Line) []byte {
	e, err := encode(l)
	if err != nil {
		panic("web: a batch line cannot be encoded: " + err.Error())
	}
	return append(b, e...)
}
