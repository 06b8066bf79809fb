package rdq

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"strings"
	"unicode/utf8"
)

// The limits of rdq._check_task. A guard cannot ask the database before each call.
const (
	mostAttempts     = 10_000
	mostKeyBytes     = 64 << 10
	mostHeaderBytes  = 16 << 10
	mostVersionRunes = 240
	reservedHeaders  = "rdq."
)

var (
	validName        = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,239}$`)
	validContentType = regexp.MustCompile(`^[ -~]{1,240}$`)
)

func checkName(what, name string) error {
	if !validName.MatchString(name) {
		return invalid("no task can have the %s %q: use up to 240 of a-z 0-9 . _ -, first a letter or digit", what, name)
	}
	return nil
}

// checkStorable refuses a task that no queue would take. It quotes no option, which may be a secret.
func (t encoded) checkStorable() error {
	var o SubmitOpts
	if t.options != nil {
		// These have the injected headers too.
		if err := json.Unmarshal([]byte(*t.options), &o); err != nil {
			return invalid("the options cannot be encoded: %v", err)
		}
	}
	switch {
	case o.ID != "" && !validID.MatchString(o.ID):
		return invalid("the ID is not a UUID; derive one from your id")
	case o.MaxAttempts < 0 || o.MaxAttempts > mostAttempts:
		return invalid("MaxAttempts is %d, and not from 1 to %d", o.MaxAttempts, mostAttempts)
	case max(len(o.DedupeKey), len(o.Lane)) > mostKeyBytes:
		return invalid("the DedupeKey or Lane has more than %d bytes", mostKeyBytes)
	case utf8.RuneCountInString(o.HandlerVersion) > mostVersionRunes:
		return invalid("the HandlerVersion has more than %d characters", mostVersionRunes)
	case !validContentType.MatchString(t.contentType):
		return invalid("the ContentType is no media type")
	}
	return cmp.Or(checkName("queue", t.queue), checkName("kind", t.handler), checkHeaders(o.Headers))
}

func checkHeaders(headers map[string]string) error {
	for name := range headers {
		if strings.HasPrefix(name, reservedHeaders) {
			return invalid("the name of a header begins with %q, which is reserved", reservedHeaders)
		}
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	// Texts cannot fail.
	_ = encoder.Encode(headers)
	// The text of a jsonb has a space after each colon and comma.
	if spaces := 2*len(headers) - 1; len(bytes.TrimSpace(text.Bytes()))+spaces > mostHeaderBytes {
		return invalid("the Headers have more than %d bytes", mostHeaderBytes)
	}
	return nil
}
