// Package wire defines and encodes the messages between two nodes, and validates all decoded input.
//
// A reply to GET /peer/changes is a sequence of frames, little endian:
//
//	u32 length of the payload | u8 kind | u32 crc32c of kind and payload | payload
//
// A payload is fields in any order:
//
//	uvarint key | uvarint length | bytes
//
// A number is a uvarint, and a flag is the number 1. A time is a signed (zigzag) varint of
// microseconds since the Unix epoch. IDs and values are 16 and 64 raw bytes. A jobs.Work is 16 bytes, low
// half first. Zero fields are omitted, and a missing field is zero. Numbers are unsigned, so a negative
// number that is sent by mistake arrives as a huge one, which the receiver rejects.
//
// Keys are only ever added. A reader skips unknown keys, except in a row, whose unknown fields are
// kept (Ext) and resent after the known fields. If a key is repeated the first occurrence wins, so a
// later release's own value overrides the value that an older release had kept.
package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

// Limits on the data that a node accepts from its peer. A chunk is the batch of rows in one reply, and an effect
// acknowledges that a row with blobs was applied.
const (
	maxFrame      = 1 << 20         // bytes of a payload
	MaxChunkRows  = 1000            // rows of one reply
	MaxEffects    = MaxChunkRows    // effects of one request; the next request has the rest
	MaxChunkBytes = 1 << 20         // approximate bytes of rows in one reply
	MaxPark       = 2 * time.Second // how long a request waits for new rows
	MaxPacket     = 1300            // bytes of a gossip packet with copies
	maxHint       = 64              // bytes of a hint
	MaxNode       = 63              // bytes of a node's name
	MaxCluster    = 252             // bytes of a cluster's name: memberlist allows 255 with our prefix
	maxExt        = 4 << 10         // bytes of unknown fields of one row
	maxFleet      = 8 << 10         // bytes of Load.Fleet, the EC2 scheduler's shared data
	maxEpoch      = 1 << 53         // bound on jobs.Job.OwnEpoch; leaves room for increments
)

// The kinds of frames.
const (
	KindHello byte = 1 + iota
	KindRow
	KindHeartbeat
	KindEnd
)

// headerBytes is the size of a frame before its payload.
const headerBytes = 4 + 1 + 4

var castagnoli = sync.OnceValue(func() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) })

// frameSum returns the checksum of a frame or packet.
func frameSum(kind, rest []byte) uint32 {
	return crc32.Update(crc32.Update(0, castagnoli(), kind), castagnoli(), rest)
}

// beginFrame appends the header of a frame that endFrame fills in. It returns
// the offset of the frame.
func beginFrame(b []byte, kind byte) ([]byte, int) {
	return append(b, 0, 0, 0, 0, kind, 0, 0, 0, 0), len(b)
}

// endFrame ends the frame that begins at start and is the last of b.
func endFrame(b []byte, start int) []byte {
	header, payload := b[start:start+headerBytes], b[start+headerBytes:]
	binary.LittleEndian.PutUint32(header, uint32(len(payload)))
	binary.LittleEndian.PutUint32(header[5:], frameSum(header[4:5], payload))
	return b
}

// Errors that end a stream of frames.
var (
	errFrameLong  = errors.New("frame too long")
	errFrameShort = errors.New("frame cut short")
	errFrameSum   = errors.New("frame with a wrong checksum")
)

// FrameReader reads frames, buffering at most one, and is not safe for concurrent use.
type FrameReader struct {
	r   *bufio.Reader
	buf []byte // for a frame that exceeds r's buffer
	err error  // the first error, returned by all later calls
}

// NewFrameReader returns a FrameReader that reads ahead from r.
func NewFrameReader(r io.Reader) *FrameReader {
	return &FrameReader{r: bufio.NewReaderSize(r, 64<<10)}
}

// Reset makes f read from r, and keeps the buffer for reading ahead.
func (f *FrameReader) Reset(r io.Reader) {
	f.r.Reset(r)
	f.buf, f.err = nil, nil
}

// Next returns the next frame; the payload is valid until the following call. The error is io.EOF
// at a frame boundary, wraps errFrameLong, errFrameShort or errFrameSum for an invalid frame, and
// wraps the read error otherwise. For a truncated frame it also wraps io.ErrUnexpectedEOF, which
// indicates a broken connection rather than corrupt data. Errors are sticky.
func (f *FrameReader) Next() (kind byte, payload []byte, err error) {
	if f.err == nil {
		kind, payload, f.err = f.read()
	}
	if f.err != nil {
		return 0, nil, f.err
	}
	return kind, payload, nil
}

func (f *FrameReader) read() (kind byte, payload []byte, err error) {
	header, err := f.r.Peek(headerBytes)
	if err != nil {
		return 0, nil, readError(err, len(header), headerBytes)
	}
	n := int64(binary.LittleEndian.Uint32(header))
	if n > maxFrame {
		return 0, nil, fmt.Errorf("%w: %d bytes, at most %d", errFrameLong, n, maxFrame)
	}

	size := headerBytes + int(n)
	frame, err := f.readFull(size)
	if err != nil {
		return 0, nil, readError(err, len(frame), size)
	}

	kind, payload = frame[4], frame[headerBytes:]
	if got, want := frameSum(frame[4:5], payload), binary.LittleEndian.Uint32(frame[5:]); got != want {
		return 0, nil, fmt.Errorf("%w: %08x over kind %d and %d bytes, want %08x", errFrameSum, got, kind, n, want)
	}
	return kind, payload, nil
}

// readFull reads size bytes, without a copy if all are buffered. An error comes with the bytes read so
// far.
func (f *FrameReader) readFull(size int) ([]byte, error) {
	if size <= f.r.Size() {
		frame, err := f.r.Peek(size)
		if err == nil {
			_, err = f.r.Discard(size)
		}
		return frame, err
	}
	if cap(f.buf) < size {
		f.buf = make([]byte, size)
	}
	n, err := io.ReadFull(f.r, f.buf[:size])
	return f.buf[:n], err
}

// readError returns the error for a read that failed after got of want bytes of a frame.
func readError(err error, got, want int) error {
	ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	switch {
	case ended && got > 0:
		return fmt.Errorf("%w: %d bytes of %d: %w", errFrameShort, got, want, io.ErrUnexpectedEOF)
	case err == io.EOF:
		return io.EOF
	}
	return fmt.Errorf("read frame: %w", err)
}

// The keys of HELLO. HEARTBEAT uses a subset.
const (
	helloProtoMin = 1 + iota
	helloProtoMax
	_ // retired; do not reuse
	helloSchema
	helloCluster
	helloNode
	helloStore
	helloBoot
	_ // retired; do not reuse
	helloHead
	helloFloor
	helloPromise
	helloNow
	helloReset
	helloLiveFrom
	helloComplete
	helloWaiting
	helloRemaining
	helloLeased
	helloFreeLanes
	helloWorkers
	helloFleet
	helloRate
	helloDone
	helloArriving
	helloIncoming
	helloParked
	helloParkedFor // microseconds
	helloStorage
	helloStale
	helloBehind
	helloMinRetention // microseconds
	helloWantedFloor
	helloUnsaved
	helloLongestLeft
	helloJobRate
	helloWorkerHashes // 4 bytes each
	helloHeads        // three varints for each priority
	helloSlowDisk
	helloFull
)

var helloNames = []string{
	helloProtoMin: "proto_min", helloProtoMax: "proto_max", helloSchema: "schema",
	helloCluster: "cluster_id", helloNode: "node", helloStore: "store_id", helloBoot: "boot_id",
	helloHead: "head", helloFloor: "gc_floor", helloPromise: "gc_promise",
	helloNow: "now", helloReset: "reset", helloLiveFrom: "live_from", helloComplete: "complete",
	helloWaiting: "waiting", helloRemaining: "remaining", helloLeased: "leased", helloFreeLanes: "free_lanes",
	helloWorkers: "workers", helloFleet: "fleet", helloRate: "rate", helloDone: "done", helloArriving: "arriving", helloIncoming: "incoming",
	helloParked: "parked", helloParkedFor: "parked_for", helloStorage: "storage", helloStale: "stale", helloBehind: "behind",
	helloMinRetention: "min_retention", helloWantedFloor: "wanted_floor",
	helloUnsaved: "unsaved", helloLongestLeft: "longest_left", helloJobRate: "job_rate", helloWorkerHashes: "worker_hashes",
	helloHeads: "heads", helloSlowDisk: "slow_disk", helloFull: "full",
}

// AppendHello appends the frame of h.
func AppendHello(b []byte, h *Hello) []byte {
	b, start := beginFrame(b, KindHello)
	b = appendUint(b, helloProtoMin, uint64(h.ProtoMin))
	b = appendUint(b, helloProtoMax, uint64(h.ProtoMax))
	b = appendUint(b, helloSchema, uint64(h.Schema))
	b = appendBytes(b, helloCluster, h.Cluster)
	b = appendBytes(b, helloNode, h.Node)
	b = appendBytes(b, helloStore, h.Store[:])
	b = appendBytes(b, helloBoot, h.Boot[:])
	b = appendUint(b, helloHead, uint64(h.Head))
	b = appendTime(b, helloFloor, h.Floor)
	b = appendTime(b, helloPromise, h.Promise)
	b = appendTime(b, helloNow, h.Now)
	b = appendFlag(b, helloReset, h.Reset)
	b = appendUint(b, helloLiveFrom, uint64(h.LiveFrom))
	b = appendFlag(b, helloComplete, h.Complete)
	b = appendLoad(b, &h.Load)
	return endFrame(b, start)
}

// DecodeHello decodes the payload of a HELLO. It rejects an invalid identity, but does not compare
// the identity with this node's.
func DecodeHello(payload []byte) (Hello, error) {
	var h Hello
	_, err := eachField("hello", helloNames, payload, func(key uint64, val, _ []byte) (err error) {
		switch key {
		case helloProtoMin:
			h.ProtoMin, err = readNumber[int](val, math.MaxInt32)
		case helloProtoMax:
			h.ProtoMax, err = readNumber[int](val, math.MaxInt32)
		case helloSchema:
			h.Schema, err = readNumber[int](val, math.MaxInt32)
		case helloCluster:
			h.Cluster, err = readText(val, MaxCluster)
		case helloNode:
			h.Node, err = readText(val, MaxNode)
		case helloStore:
			err = readFixed(h.Store[:], val)
		case helloBoot:
			err = readFixed(h.Boot[:], val)
		case helloHead:
			h.Head, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case helloFloor:
			h.Floor, err = readTime(val)
		case helloPromise:
			h.Promise, err = readTime(val)
		case helloNow:
			h.Now, err = readTime(val)
		case helloReset:
			h.Reset, err = readFlag(val)
		case helloLiveFrom:
			h.LiveFrom, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case helloComplete:
			h.Complete, err = readFlag(val)
		default:
			err = h.Load.decodeField(key, val)
		}
		return err
	})
	if err == nil {
		err = h.Identity.check("store_id", "boot_id")
		if err == nil && h.LiveFrom > h.Head {
			err = fmt.Errorf("live_from: %d is above the head, %d", h.LiveFrom, h.Head)
		}
		if err != nil {
			err = fmt.Errorf("hello: %w", err)
		}
	}
	if err != nil {
		return Hello{}, err
	}
	return h, nil
}

// check returns an error naming the first invalid field. The arguments are the names that the fields Store and Boot
// have in the message being decoded.
func (i *Identity) check(store, boot string) error {
	switch {
	case i.Node == "":
		return errors.New("node: is missing")
	case len(i.Node) > MaxNode:
		return fmt.Errorf("node: has %d bytes, at most %d", len(i.Node), MaxNode)
	case len(i.Cluster) > MaxCluster:
		return fmt.Errorf("cluster: has %d bytes, at most %d", len(i.Cluster), MaxCluster)
	case i.Store == jobs.ID{}:
		return fmt.Errorf("%s: is missing", store)
	case i.Boot == jobs.ID{}:
		return fmt.Errorf("%s: is missing", boot)
	case i.ProtoMin < 1 || i.ProtoMax < i.ProtoMin || i.ProtoMax > math.MaxInt32:
		return fmt.Errorf("proto: invalid version range %d-%d", i.ProtoMin, i.ProtoMax)
	case i.Schema < 0 || i.Schema > math.MaxInt32:
		return fmt.Errorf("schema: invalid version %d", i.Schema)
	}
	return nil
}

// AppendHeartbeat appends the frame of h.
func AppendHeartbeat(b []byte, h *Heartbeat) []byte {
	b, start := beginFrame(b, KindHeartbeat)
	b = appendUint(b, helloHead, uint64(h.Head))
	b = appendTime(b, helloNow, h.Now)
	b = appendLoad(b, &h.Load)
	return endFrame(b, start)
}

// DecodeHeartbeat reads the payload of a HEARTBEAT.
func DecodeHeartbeat(payload []byte) (Heartbeat, error) {
	var h Heartbeat
	_, err := eachField("heartbeat", helloNames, payload, func(key uint64, val, _ []byte) (err error) {
		switch key {
		case helloHead:
			h.Head, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case helloNow:
			h.Now, err = readTime(val)
		default:
			err = h.Load.decodeField(key, val)
		}
		return err
	})
	if err != nil {
		return Heartbeat{}, err
	}
	return h, nil
}

// appendLoad appends the fields of l. A transiently negative count is sent as 0. The caller must
// limit Fleet to maxFleet bytes.
func appendLoad(b []byte, l *Load) []byte {
	b = appendUint(b, helloWaiting, uint64(max(l.Waiting, 0)))
	if l.Remaining != (jobs.Work{}) {
		b = append(b, helloRemaining, 16)
		b = binary.LittleEndian.AppendUint64(b, l.Remaining.Lo)
		b = binary.LittleEndian.AppendUint64(b, l.Remaining.Hi)
	}

	b = appendUint(b, helloLeased, uint64(max(l.Leased, 0)))
	b = appendUint(b, helloFreeLanes, uint64(max(l.FreeLanes, 0)))
	b = appendUint(b, helloWorkers, uint64(max(l.Workers, 0)))
	if l.Fleet != nil { // empty differs from nil, which means unchanged
		b = append(b, helloFleet)
		b = binary.AppendUvarint(b, uint64(len(l.Fleet)))
		b = append(b, l.Fleet...)
	}

	b = appendUint(b, helloRate, uint64(max(l.Rate, 0)))
	b = appendUint(b, helloDone, uint64(max(l.Done, 0)))
	b = appendUint(b, helloArriving, uint64(max(l.Arriving, 0)))
	b = appendUint(b, helloIncoming, uint64(max(l.Incoming, 0)))
	b = appendUint(b, helloParked, uint64(max(l.Parked, 0)))
	b = appendUint(b, helloParkedFor, uint64(max(l.ParkedFor.Microseconds(), 0)))
	b = appendUint(b, helloStorage, uint64(l.Storage))
	b = appendFlag(b, helloStale, l.IsStale)
	b = appendFlag(b, helloBehind, l.IsBehind)
	b = appendUint(b, helloMinRetention, uint64(l.MinRetention.Microseconds()))
	b = appendTime(b, helloWantedFloor, l.WantedFloor)
	b = appendUint(b, helloUnsaved, l.Unsaved)
	b = appendUint(b, helloLongestLeft, l.LongestLeft)
	b = appendUint(b, helloJobRate, l.JobRate)

	var hashes []byte
	for _, h := range l.WorkerHashes[:min(len(l.WorkerHashes), maxWorkerHashes)] {
		hashes = binary.LittleEndian.AppendUint32(hashes, h)
	}
	b = appendBytes(b, helloWorkerHashes, hashes)

	b = appendBytes(b, helloHeads, encodeHeads(l.Heads))
	b = appendFlag(b, helloSlowDisk, l.IsDiskSlow)
	return appendFlag(b, helloFull, l.IsFull)
}

func encodeHeads(heads *hashlease.Heads) (b []byte) {
	if heads == nil {
		return nil
	}
	b = make([]byte, 0, 64)
	for _, h := range heads {
		b = binary.AppendUvarint(b, uint64(h.Deadline))
		b = binary.AppendUvarint(b, h.Left)
		b = binary.AppendUvarint(b, h.Longest)
	}
	return b
}

func decodeHeads(val []byte) (*hashlease.Heads, error) {
	heads, r := new(hashlease.Heads), bytes.NewReader(val)
	for p := range heads {
		deadline, err1 := binary.ReadUvarint(r)
		left, err2 := binary.ReadUvarint(r)
		longest, err3 := binary.ReadUvarint(r)
		if err := errors.Join(err1, err2, err3); err != nil {
			return nil, err
		}
		heads[p] = hashlease.Head{Deadline: int64(deadline), Left: left, Longest: longest}
	}
	return heads, nil
}

// decodeField decodes one field of a Load and skips other keys.
func (l *Load) decodeField(key uint64, val []byte) (err error) {
	switch key {
	case helloWaiting:
		l.Waiting, err = readNumber[int64](val, math.MaxInt64)
	case helloRemaining:
		var w [16]byte
		err = readFixed(w[:], val)
		l.Remaining = jobs.Work{Lo: binary.LittleEndian.Uint64(w[:8]), Hi: binary.LittleEndian.Uint64(w[8:])}
	case helloLeased:
		l.Leased, err = readNumber[int64](val, math.MaxInt64)
	case helloFreeLanes:
		l.FreeLanes, err = readNumber[int64](val, math.MaxInt64)
	case helloWorkers:
		l.Workers, err = readNumber[int64](val, math.MaxInt64)
	case helloRate:
		l.Rate, err = readNumber[int64](val, math.MaxInt64)
	case helloDone:
		l.Done, err = readNumber[int64](val, math.MaxInt64)
	case helloArriving:
		l.Arriving, err = readNumber[int64](val, math.MaxInt64)
	case helloIncoming:
		l.Incoming, err = readNumber[int64](val, math.MaxInt64)
	case helloParked:
		l.Parked, err = readNumber[int64](val, math.MaxInt64)
	case helloParkedFor:
		l.ParkedFor, err = readMicroseconds(val)
	case helloMinRetention:
		l.MinRetention, err = readMicroseconds(val)
	case helloWantedFloor:
		l.WantedFloor, err = readTime(val)
	case helloUnsaved:
		l.Unsaved, err = readNumber[uint64](val, math.MaxUint64)
	case helloLongestLeft:
		l.LongestLeft, err = readNumber[uint64](val, math.MaxUint64)
	case helloJobRate:
		l.JobRate, err = readNumber[uint64](val, math.MaxUint64)
	case helloWorkerHashes:
		for ; len(val) >= 4 && len(l.WorkerHashes) < maxWorkerHashes; val = val[4:] {
			l.WorkerHashes = append(l.WorkerHashes, binary.LittleEndian.Uint32(val))
		}
	case helloHeads:
		l.Heads, err = decodeHeads(val)
	case helloStorage:
		var n int
		n, err = readNumber[int](val, math.MaxUint8)
		l.Storage = Storage(n)
	case helloStale:
		l.IsStale, err = readFlag(val)
	case helloBehind:
		l.IsBehind, err = readFlag(val)
	case helloSlowDisk:
		l.IsDiskSlow, err = readFlag(val)
	case helloFull:
		l.IsFull, err = readFlag(val)
	case helloFleet:
		if len(val) > maxFleet {
			return fmt.Errorf("has %d bytes, at most %d", len(val), maxFleet)
		}
		l.Fleet = bytes.Clone(val)
	}
	return err
}

func readMicroseconds(val []byte) (time.Duration, error) {
	us, err := readNumber[int64](val, math.MaxInt64/1000)
	return time.Duration(us) * time.Microsecond, err
}

// The keys of END.
const (
	endAt = 1 + iota
	endSeenHead
	endBackAt
	endMore
	endRCov // End.RCov: how far the requester has the sender's results
	endAckToken
	endDefersScrub
)

var endNames = []string{endAt: "at", endSeenHead: "seen_head", endBackAt: "back_at", endMore: "more", endRCov: "rcov", endAckToken: "word",
	endDefersScrub: "defers_scrub"}

// AppendEnd appends the frame of e.
func AppendEnd(b []byte, e *End) []byte {
	b, start := beginFrame(b, KindEnd)
	b = appendUint(b, endAt, uint64(e.At))
	b = appendUint(b, endSeenHead, uint64(e.SeenHead))
	b = appendUint(b, endBackAt, uint64(e.BackAt))
	b = appendFlag(b, endMore, e.More)
	if e.HasRCov { // 0 means no result was sent; a missing field means unknown
		b = append(b, endRCov, 0)
		b = endUint(b, uint64(e.RCov))
	}
	b = appendUint(b, endAckToken, e.AckToken)
	b = appendFlag(b, endDefersScrub, e.DefersScrub)
	return endFrame(b, start)
}

// DecodeEnd decodes the payload of an END, and rejects a cursor above the head of the snapshot.
func DecodeEnd(payload []byte) (End, error) {
	var e End
	_, err := eachField("end", endNames, payload, func(key uint64, val, _ []byte) (err error) {
		switch key {
		case endAt:
			e.At, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case endSeenHead:
			e.SeenHead, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case endBackAt:
			e.BackAt, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case endMore:
			e.More, err = readFlag(val)
		case endRCov:
			e.RCov, err = readNumber[jobs.RSeq](val, math.MaxInt64)
			e.HasRCov = true
		case endAckToken:
			e.AckToken, err = readNumber[uint64](val, math.MaxInt64)
		case endDefersScrub:
			e.DefersScrub, err = readFlag(val)
		}
		return err
	})

	switch {
	case err != nil:
		return End{}, err
	case e.At > e.SeenHead:
		return End{}, fmt.Errorf("end: at: %d is above the head, %d", e.At, e.SeenHead)
	case e.BackAt > e.SeenHead:
		return End{}, fmt.Errorf("end: back_at: %d is above the head, %d", e.BackAt, e.SeenHead)
	}
	return e, nil
}
