package wire

import (
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/replica"
)

// The peer long-polls the feed from a cursor; the head is the newest position. A peer without a valid cursor
// backfills the older rows. Blobs are fetched separately.

// Protocol versions. Fields are only ever added, each with a new key and a zero value that
// preserves the earlier meaning. A release raises ProtoMax, so that later ones can recognize it.
const (
	ProtoMin = 9 // the highest version of 0.20.0
	ProtoMax = 10
)

// Identity identifies a node in every request and reply.
type Identity struct {
	Node     string
	Cluster  string
	Store    jobs.ID // identifies the database file
	Boot     jobs.ID // identifies this start of the process
	ProtoMin int
	ProtoMax int
	Schema   int
}

// Request is a request for the changes after a cursor: GET /peer/changes. A request confirms that the rows
// covered by Cursor are on the sender's disk. If Ahead is set, it confirms only the rows covered by Durable.
type Request struct {
	Identity
	Cursor       jobs.Cursor
	Complete     bool      // the sender has caught up with the receiver's feed and blobs
	Now          time.Time // the sender's clock, for display only
	Ahead        bool      // the request is a prefetch, sent while the previous reply is being committed
	Durable      jobs.Cursor
	AckTokenBoot jobs.ID // the boot that issued the ack token, zero for none
	AckToken     uint64  // the newest ack token that the sender has received
	// Effects lists the rows with blobs that the sender has applied since the last successful request.
	// EffectsTo is the sequence number of the last entry.
	Effects   []replica.Effect
	EffectsTo uint64
	// ParkedFrom is a lower bound of the feed positions of rows waiting for blobs at the sender, or 0
	// for none.
	ParkedFrom jobs.LSeq
	Unlisted   bool // the sender's gossip does not list the receiver, which should join again
	Wait       time.Duration
	Rows       int
	Bytes      int
}

// Confirmed returns the cursor that covers the rows on the sender's disk.
func (q *Request) Confirmed() jobs.Cursor {
	if q.Ahead {
		return q.Durable
	}
	return q.Cursor
}

// Hello opens the reply to a request.
type Hello struct {
	Identity
	Head     jobs.LSeq
	Floor    time.Time
	Promise  time.Time // the sender creates no more rows older than this; see FloorRequest
	Now      time.Time
	Reset    bool      // the cursor was not valid
	LiveFrom jobs.LSeq // with Reset: the feed position where the backfill ends and new rows begin
	Complete bool      // the sender has caught up with the receiver's feed and blobs
	Load     Load
}

// Load is a snapshot of how busy a node is.
type Load struct {
	Waiting   int64     // queued jobs whose home (the node that may lease the job) is this node
	Remaining jobs.Work // iterations left in the jobs whose home is the node
	Leased    int64
	FreeLanes int64  // the workers' cores minus their leases
	Workers   int64  // cores of live workers
	Rate      int64  // iterations per second of the live workers
	Done      int64  // jobs completed per 1,000 s
	Arriving  int64  // jobs enqueued per 1,000 s
	Incoming  int64  // iterations enqueued per second
	Fleet     []byte // the data that the EC2 scheduler shares with the peer, nil if unchanged

	Parked    int64         // jobs that are waiting for blobs
	ParkedFor time.Duration // age of the oldest parked job

	Storage  Storage
	IsBehind bool // the node leaves all decisions to the receiver
	IsStale  bool // the node is behind because it could not store the receiver's rows
	IsFull   bool // the node refuses new jobs for lack of space

	MinRetention time.Duration // the age from which the node lets ended jobs be deleted early; 0 for never
	WantedFloor  time.Time     // the floor at which the node's database would fit its disk; zero if it fits

	Heads *hashlease.Heads // the next hash jobs; nil while the node is behind

	// The remaining fields are only for the status.
	Unsaved      uint64   // iterations that were done under leases and are not in the rows yet
	LongestLeft  uint64   // iterations left in the longest job
	JobRate      uint64   // iterations per second of one job, or 0 if unknown
	WorkerHashes []uint32 // identify the remote workers that Workers counts; at most maxWorkerHashes are sent
	IsDiskSlow   bool     // most of the node's recent commits were slow
}

// maxWorkerHashes bounds the size of a heartbeat.
const maxWorkerHashes = 1024

// Storage is whether a node can store its peer's rows.
type Storage uint8

// The states of a node's storage.
const (
	StorageUnknown Storage = iota // no hello has arrived
	StorageWorks
	StorageFails
)

// Heartbeat is sent periodically during a long poll.
type Heartbeat struct {
	Head jobs.LSeq
	Now  time.Time
	Load Load
}

// End closes the reply, and has the requester's new cursor.
type End struct {
	At, SeenHead jobs.LSeq // the position read up to, and the head at that read
	BackAt       jobs.LSeq // the position that the backfill has reached
	More         bool
	RCov         jobs.RSeq // if HasRCov: the requester now has the sender's results up to this result number
	HasRCov      bool
	AckToken     uint64 // a request that returns this token was sent after this reply, and so has a current cursor
	DefersScrub  bool   // see jobs.Chunk
}

// Reply is a complete response to a Request, without its heartbeats.
type Reply struct {
	Hello Hello
	Rows  []jobs.Row
	End   End
}

// Refusal is the error with which a node rejects another node's request.
type Refusal struct {
	Code   string `json:"code"`
	Detail string `json:"detail"`
}

// The codes of a refusal.
const (
	RefusedCluster   = "cluster"    // a node of another cluster
	RefusedSameStore = "same_store" // one database file on two nodes: a cloned disk
	RefusedSameNode  = "same_node"  // two nodes with one name
	RefusedTwin      = "twin"       // another node with the same name is running, and is the peer
	RefusedStranger  = "stranger"   // a third node
	RefusedProto     = "proto"      // no common version of the protocol
	RefusedTooOld    = "too_old"    // the peer must be upgraded
	RefusedRound     = "round"      // a periodic exchange, such as agreeing on a floor or comparing rows, is not possible now
	RefusedStopping  = "stopping"
	RefusedMalformed = "malformed"
)

// Refusef returns a Refusal with a formatted detail.
func Refusef(code, format string, args ...any) *Refusal {
	return &Refusal{code, fmt.Sprintf(format, args...)}
}

// Error returns the code and the detail.
func (r *Refusal) Error() string { return r.Code + ": " + r.Detail }

// FloorRequest is POST /peer/gc, which agrees on a retention limit: the proposer promises to create no
// more rows older than Floor and requests the same promise from the peer.
type FloorRequest struct {
	Identity
	Floor time.Time
	Head  jobs.LSeq // the proposer's head after its promise
}

// FloorReply promises no new row older than Floor, which is at most the proposed limit.
type FloorReply FloorRequest
