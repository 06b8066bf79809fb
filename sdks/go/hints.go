package rdq

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// A hint is what the error of a library carries. The database judges it, and it changes no class.
type hint struct {
	Status  int               `json:"status,omitzero"`
	Codes   []string          `json:"codes,omitzero"`
	Headers map[string]string `json:"headers,omitzero"`
}

// The fields in which libraries commonly keep these. No library is imported for that.
var (
	statusFields = []string{"StatusCode", "HTTPStatusCode", "Status", "Response.StatusCode", "Code"}
	headerFields = []string{"Response.Header", "RawResponse.Header", "LastResponse.Header", "Header"}
)

// shortCode matches no message, which may quote the payload.
var shortCode = regexp.MustCompile(`^[\w.]{1,100}$`)

// addHint appends the hint of one error, unless it has none or that is known.
func addHint(hints []hint, err error) []hint {
	h := hintOf(err)
	isKnown := slices.ContainsFunc(hints, func(other hint) bool { return reflect.DeepEqual(h, other) })
	if h.Status == 0 && h.Codes == nil || isKnown || len(hints) >= mostLinks {
		return hints
	}
	return append(hints, h)
}

func hintOf(err error) (h hint) {
	// A method of the error that panics costs only the hint.
	defer func() { _ = recover() }()
	if h.Status = statusOf(err); h.Status == 0 {
		h.Codes = codesOf(err)
		return h
	}
	for _, path := range headerFields {
		if header := field(err, path); header.IsValid() && header.CanConvert(reflect.TypeFor[map[string][]string]()) {
			h.Headers = waitsOf(header.Convert(reflect.TypeFor[map[string][]string]()).Interface().(map[string][]string))
			break
		}
	}
	return h
}

// statusOf returns the status of HTTP, or the reply of SMTP, if that is one of an error. Otherwise it returns 0.
func statusOf(err error) int {
	var found []int
	switch err := err.(type) {
	case interface{ HTTPStatusCode() int }:
		found = append(found, err.HTTPStatusCode())
	case interface{ StatusCode() int }:
		found = append(found, err.StatusCode())
	}
	for _, path := range statusFields {
		if status := field(err, path); status.CanInt() {
			found = append(found, int(status.Int()))
		}
	}
	for _, status := range found {
		if status >= 400 && status < 600 {
			return status
		}
	}
	return 0
}

func codesOf(err error) (codes []string) {
	var found []string
	if known, ok := err.(sqlError); ok {
		found = append(found, known.SQLState())
	}
	if code := field(err, "Code"); code.Kind() == reflect.String {
		found = append(found, code.String())
	}
	// The names of these methods are constants, or the linker would keep every method of the program.
	if status := reflect.ValueOf(err).MethodByName("GRPCStatus"); status.IsValid() {
		name := fmt.Sprint(status.Call(nil)[0].MethodByName("Code").Call(nil)[0])
		found = append(found, strings.ToUpper(innerCapitals.ReplaceAllString(name, "_$0")))
	}
	for _, code := range found {
		if shortCode.MatchString(code) {
			codes = append(codes, code)
		}
	}
	return codes
}

// innerCapitals finds the words of DeadlineExceeded, which gRPC itself calls DEADLINE_EXCEEDED.
var innerCapitals = regexp.MustCompile(`\B[A-Z]`)

// field follows a path of fields. Its result is invalid if one is missing or nil.
func field(err error, path string) reflect.Value {
	value := reflect.ValueOf(err)
	for name := range strings.SplitSeq(path, ".") {
		if value = reflect.Indirect(value); value.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		found, ok := value.Type().FieldByName(name)
		if !ok {
			return reflect.Value{}
		}
		value, _ = value.FieldByIndexErr(found.Index)
	}
	return value
}
