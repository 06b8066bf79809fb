//go:build goexperiment.jsonv2

package rdq

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"strings"
	"unicode/utf8"
)

// hasReplacedInvalidUTF8 tells whether encoding/json has changed a string of value to make text.
// It writes U+FFFD for a bad byte, but the value may also contain that character.
func hasReplacedInvalidUTF8(text string, value any) bool {
	if !strings.ContainsRune(text, utf8.RuneError) {
		return false
	}
	_, err := jsonv2.Marshal(value, json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	return err != nil
}
