package jobs

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"time"
	"uuid"
)

// ID names a job: a UUID, written in lower case with hyphens.
type ID uuid.UUID

// NewID returns an ID of version 7: now, to the quarter of a microsecond, then random bits from rand.
// Successive IDs sort in order, which keeps new rows together on disk. NewID fails only if rand fails.
func NewID(now time.Time, rand io.Reader) (ID, error) {
	var id ID
	if _, err := io.ReadFull(rand, id[8:]); err != nil {
		return ID{}, fmt.Errorf("read random bytes for a job ID: %w", err)
	}
	ms := now.UnixMilli()
	binary.BigEndian.PutUint64(id[:8], uint64(ms)<<16)
	// RFC 9562, section 6.2, method 3: twelve bits for the fraction of the millisecond.
	frac := uint16((now.UnixNano() - ms*1_000_000) * 4096 / 1_000_000)
	id[6] = 0x70 | byte(frac>>8)&0x0F
	id[7] = byte(frac)
	id[8] = id[8]&0x3F | 0x80
	return id, nil
}

// KeyID returns the ID derived from an Idempotency-Key: version 8, the first 16
// bytes of SHA-256 over the length-prefixed cluster, tenant and key. Both nodes
// derive the same, so one key sent to both is one row.
//
// Such IDs are random, and so are the disk writes. A key that begins with a UUID of version 7, as in
// our own clients, therefore gives the UUID's 48 bits of time to the ID, and jobs submitted together
// are stored together. With "/n" appended, for the n-th job of a batch, the ID's time advances by one
// millisecond for every 64 jobs.
func KeyID(cluster, tenant, key string) ID {
	h := sha256.New()
	var n [8]byte
	for _, s := range []string{cluster, tenant, key} {
		binary.BigEndian.PutUint64(n[:], uint64(len(s)))
		h.Write(n[:])
		_, _ = io.WriteString(h, s) // writing to a hash never fails
	}
	var id ID
	copy(id[:], h.Sum(nil))
	if ms, ok := keyTime(key); ok {
		binary.BigEndian.PutUint16(id[:2], uint16(ms>>32))
		binary.BigEndian.PutUint32(id[2:6], uint32(ms))
	}
	id[6] = id[6]&0x0F | 0x80
	id[8] = id[8]&0x3F | 0x80
	return id
}

// keyTime returns the milliseconds in a key that is UUIDv7 or UUIDv7/n.
func keyTime(key string) (uint64, bool) {
	const size = 36
	if len(key) < size || key[14] != '7' {
		return 0, false
	}
	u, err := uuid.Parse(key[:size])
	if err != nil {
		return 0, false
	}
	ms := binary.BigEndian.Uint64(u[:8]) >> 16
	if len(key) == size {
		return ms, true
	}
	line, err := strconv.ParseUint(key[size+1:], 10, 32)
	if key[size] != '/' || err != nil {
		return 0, false
	}
	return ms + line>>6, true
}

// Keyed reports whether the ID was made from an Idempotency-Key.
func (id ID) Keyed() bool { return id[6]>>4 == 8 }

// ParseID reads an ID in its canonical form, upper or lower case.
func ParseID(s string) (ID, error) {
	if len(s) != 36 {
		return ID{}, Invalid("path", "id", "value_error.uuid", "%q is not a job ID; one looks like 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801", Truncate(s, 64))
	}
	u, err := uuid.Parse(s)
	if err != nil {
		return ID{}, Invalid("path", "id", "value_error.uuid", "%q is not a job ID: %v", s, err)
	}
	return ID(u), nil
}

// String returns the canonical form.
func (id ID) String() string { return uuid.UUID(id).String() }

// MarshalText and UnmarshalText encode an ID as a string in JSON.
func (id ID) MarshalText() ([]byte, error) { return uuid.UUID(id).MarshalText() }

// UnmarshalText reads the canonical form.
func (id *ID) UnmarshalText(b []byte) error {
	v, err := ParseID(string(b))
	if err == nil {
		*id = v
	}
	return err
}
