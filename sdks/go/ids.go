package rdq

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"time"
)

// validID matches the spellings of a UUID that PostgreSQL takes.
var validID = regexp.MustCompile(`^(?i:([0-9a-f]{4}-?){7}[0-9a-f]{4}|\{([0-9a-f]{4}-?){7}[0-9a-f]{4}\})$`)

// newID returns a UUID of version 7, as the database makes them (RFC 9562, section 5.7).
func newID() string {
	var random [10]byte
	rand.Read(random[:])
	random[0] = 0x70 | random[0]&0x0f // the version
	random[2] = 0x80 | random[2]&0x3f // the variant
	now := time.Now().UnixMilli()
	return fmt.Sprintf("%08x-%04x-%x-%x-%x", now>>16, now&0xffff, random[:2], random[2:4], random[4:])
}
