package rdq

import (
	"strings"
	"testing"
)

func TestTheErrorOfAPayloadNamesItsFieldButNoIndex(t *testing.T) {
	type Order struct{ Items []struct{ Price int } }
	for want, err := range map[string]error{
		".Items.Price of type int":  decode([]byte(`{"Items": [{}, {"Price": "x"}]}`), new(Order)),
		"into Go value of type int": decode([]byte(`[1, "x"]`), new([]int)),
	} {
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%q does not end with %q", err, want)
		}
	}
}
