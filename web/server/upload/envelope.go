package upload

import (
	"math"
	"slices"
	"strings"

	"workmanager/jobs"
)

// An envelope is a JSON object whose member "data" is a string, and whose other members are in envelopeMembers. Without
// its media type it is almost certainly a mistake, as of curl -d, and hashing its text would give a wrong result.

var envelopeMembers = []string{"iterations", "priority", "checkpoints"}

var errEnvelope = jobs.Invalid("body", "data", "value_error.missing",
	"the body is JSON without its media type; send Content-Type: application/json, as curl --json does, or application/octet-stream to hash the text itself")

// readUndeclared reads a body that is the data itself, although it was not declared as raw bytes. The first n bytes of
// buf were already read. It refuses an envelope as a hash job's data.
func (b *Body) readUndeclared(d *Data, buf []byte, n int) error {
	if isInput := d.store != nil; isInput {
		return b.copyToDecoder(buf, n, rawData{d})
	}

	g := &envelopeGuard{rawData: rawData{d}}
	defer g.release()
	return b.copyToDecoder(buf, n, g)
}

// envelopeGuard is a rawData that also parses the body, for as long as that may be an envelope.
type envelopeGuard struct {
	rawData
	object  *Object // nil before the first byte
	decoded *Data   // receives the member "data" of object
	isOther bool    // the body is not an envelope
}

func (g *envelopeGuard) write(p []byte) error {
	if g.object == nil && !g.isOther {
		g.begin(p[0])
	}
	if !g.isOther && g.object.write(p) != nil {
		g.isOther = true
	}
	return g.rawData.write(p)
}

// begin creates the parser, unless the first byte rules out an object.
func (g *envelopeGuard) begin(first byte) {
	if strings.IndexByte("{ \t\r\n"+ByteOrderMark[:1], first) < 0 {
		g.isOther = true
		return
	}

	g.decoded = NewData(math.MaxInt64)
	g.object = NewObject(g.decoded, func(name []byte) bool {
		g.isOther = g.isOther || !slices.Contains(envelopeMembers, string(name))
		return false
	}, nil)
}

func (g *envelopeGuard) finish() error {
	mayBeEnvelope := g.object != nil && !g.isOther
	if mayBeEnvelope && g.object.isDataString && g.object.finish() == nil {
		return errEnvelope
	}
	return g.rawData.finish()
}

func (g *envelopeGuard) release() {
	if g.object != nil {
		g.object.data.release()
		g.decoded.Release()
	}
}
