package store

import "time"

// BackupInfo describes a backup. The released API of package node requires the type to be in this
// package.
type BackupInfo struct {
	Node    string    `json:"node"`
	MadeAt  time.Time `json:"made_at"`
	Schema  int       `json:"schema"`
	Jobs    int64     `json:"jobs"`
	Open    int64     `json:"open"`
	Results int64     `json:"results"`
	Bytes   int64     `json:"bytes"` // of the database and the blobs
	SHA256  string    `json:"-"`

	// Contents is the number of blobs stored as files: inputs and outputs over 4 KiB.
	Contents     int64 `json:"contents,omitempty"`
	ContentBytes int64 `json:"content_bytes,omitempty"`
	Lacking      int64 `json:"-"` // blobs that jobs reference and the backup lacks
}
