//go:build !goexperiment.jsonv2

package rdq

import "slices"

// hasReplacedInvalidUTF8 is for GOEXPERIMENT=nojsonv2, where encoding/json escapes U+FFFD only if
// it stands for a bad byte.
func hasReplacedInvalidUTF8(text string, _ any) bool {
	return slices.Contains(jsonEscape.FindAllString(text, -1), `\ufffd`)
}
