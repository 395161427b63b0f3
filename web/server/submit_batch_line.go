package server

import (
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

	ok = scanFlatObject(b, func(name, value []byte, isString bool) (ok bool) {
		var member int
		switch string(name) {
		case "data":
			member, ok = data, isString && len(value) > 0 && p.decodeData(value)
		case "key":
			member = key
			l.key, ok = parseUnescapedKey(value)
			ok = ok && isString
		case "kind":
			l.isProgram, l.Action.Kind = true, string(value)
			member, ok = kind, isString && jobs.CheckKind("body", l.Action.Kind) == nil
		case "iterations":
			member = iterations
			l.iterations, ok = parseDigits(value, isString, 1, jobs.MaxIterations)
		case "priority":
			n, isValid := parseDigits(value, isString, 0, jobs.MaxPriority)
			member, l.Priority, ok = priority, int(n), isValid
		case "checkpoints":
			n, isValid := parseDigits(value, isString, 0, jobs.MaxKeep)
			member, l.checkpoints, ok = checkpoints, int(n), isValid
		}

		isRepeated := seen&member != 0
		seen |= member
		return ok && !isRepeated
	})

	isHashJob := seen&(data|iterations|kind) == data|iterations
	isProgramJob := seen&(data|iterations|checkpoints|kind) == data|kind
	return l, ok && (isHashJob || isProgramJob)
}

// parseDigits converts a value of scanFlatObject, and reports whether it is a valid JSON number from least to most.
func parseDigits(digits []byte, isString bool, least, most uint64) (n uint64, ok bool) {
	const maxDigits = 16 // of jobs.MaxIterations
	hasLeadingZero := len(digits) > 1 && digits[0] == '0'
	if isString || len(digits) == 0 || len(digits) > maxDigits || hasLeadingZero {
		return 0, false
	}

	for _, d := range digits {
		n = n*10 + uint64(d-'0')
	}
	return n, n >= least && n <= most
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
	if len(s) == 0 || len(s) > jobs.MaxKeyBytes {
		return "", false
	}
	for _, c := range s {
		if c < 0x21 || c > 0x7E || c == '\\' {
			return "", false
		}
	}
	return string(s), true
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
