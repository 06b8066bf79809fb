package rdq

import (
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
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
		if wait, _ := retryInfo(err); wait > 0 {
			h.Headers = map[string]string{"retry-after": strconv.Itoa(int(math.Ceil(wait.Seconds())))}
		}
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

// retryInfo returns the delay of a google.rpc.RetryInfo among the details of gRPC's status. Only the
// encoded form is read, since the program need not have linked that type.
func retryInfo(err error) (wait time.Duration, ok bool) {
	status := reflect.ValueOf(err).MethodByName("GRPCStatus")
	if !status.IsValid() {
		return 0, false
	}
	message := status.Call(nil)[0].MethodByName("Proto").Call(nil)[0].Elem()
	for _, detail := range message.FieldByName("Details").Seq2() {
		encoded := detail.Elem().FieldByName("Value").Bytes()
		if !strings.HasSuffix(detail.Elem().FieldByName("TypeUrl").String(), "/google.rpc.RetryInfo") || len(encoded) < 2 {
			continue
		}
		// After the tag and length of the delay come its seconds and nanoseconds, each unless it is zero.
		const secondsTag, nanosecondsTag, longest = 0x08, 0x10, 1e9
		units := map[byte]time.Duration{secondsTag: time.Second, nanosecondsTag: time.Nanosecond}
		for rest := encoded[2:]; len(rest) > 0; {
			number, size := binary.Uvarint(rest[1:])
			if size <= 0 {
				break
			}
			wait += time.Duration(min(max(int64(number), 0), longest)) * units[rest[0]]
			rest = rest[1+size:]
		}
		return wait, true
	}
	return 0, false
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
