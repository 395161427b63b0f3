package journal

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
)

// Digest hashes a list of strings. Its results are stored, so the format must not change.
func Digest(parts ...string) [sha256.Size]byte {
	text := make([]byte, 0, 256)
	for _, p := range parts {
		text = strconv.AppendInt(text, int64(len(p)), 10)
		text = append(append(text, ':'), p...)
	}
	return sha256.Sum256(text)
}

// Identity returns the first half of a Digest in hexadecimal.
func Identity(parts ...string) string {
	sum := Digest(parts...)
	return hex.EncodeToString(sum[:16])
}
