package channel

import (
	"errors"
	"strconv"
	"strings"
)

// maxPositions is the number of stores that a cursor remembers: two nodes, each before and after a restart.
const maxPositions = 4

// Cursor is a reader's position in a channel. It is valid at every store: one at which it has no position
// returns all messages since the reader's start. The zero Cursor reads all that is kept.
type Cursor struct {
	start     int64      // Unix microseconds; earlier messages are never returned
	positions []position // the most recently read store first
}

// position is the last sequence number that was read at one store.
type position struct {
	store, seq uint64
}

var errCursor = errors.New("invalid cursor")

// ParseCursor parses the result of [Cursor.String].
func ParseCursor(s string) (Cursor, error) {
	if strings.Count(s, ",") > maxPositions {
		return Cursor{}, errCursor
	}
	fields := strings.Split(s, ",")
	start, err := strconv.ParseUint(fields[0], 10, 63)
	if err != nil {
		return Cursor{}, errCursor
	}
	c := Cursor{start: int64(start)}
	for _, field := range fields[1:] {
		storeText, seqText, _ := strings.Cut(field, ".")
		store, storeErr := strconv.ParseUint(storeText, 16, 64)
		seq, seqErr := strconv.ParseUint(seqText, 10, 64)
		if storeErr != nil || seqErr != nil {
			return Cursor{}, errCursor
		}
		c.positions = append(c.positions, position{store, seq})
	}
	return c, nil
}

// String returns the cursor as START,STORE.SEQ,...
func (c Cursor) String() string {
	b := strconv.AppendInt(nil, c.start, 10)
	for _, p := range c.positions {
		b = strconv.AppendUint(append(b, ','), p.store, 16)
		b = strconv.AppendUint(append(b, '.'), p.seq, 10)
	}
	return string(b)
}

// seqAt returns the position at a store, or 0 if there is none.
func (c Cursor) seqAt(store uint64) uint64 {
	for _, p := range c.positions {
		if p.store == store {
			return p.seq
		}
	}
	return 0
}

// withPosition returns a copy of c that has the given position at a store.
func (c Cursor) withPosition(store, seq uint64) Cursor {
	positions := append(make([]position, 0, maxPositions), position{store, seq})
	for _, p := range c.positions {
		if p.store != store && len(positions) < maxPositions {
			positions = append(positions, p)
		}
	}
	return Cursor{c.start, positions}
}
