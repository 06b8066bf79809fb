package rdq

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

var longInteger = regexp.MustCompile(`(?:^|[:,\[])-?\d{16,}\.?`)

// decode is json.Unmarshal, but refuses what that would change without a word.
func decode[T any](data []byte, payload *T) error {
	if string(bytes.TrimSpace(data)) == "null" {
		// A nil slice or map is submitted as null.
		if kind := reflect.TypeFor[T]().Kind(); kind != reflect.Slice && kind != reflect.Map {
			return errors.New("it is null")
		}
	}
	if err := json.Unmarshal(data, payload); err != nil || !hasLongDigits(data) {
		return withoutIndexes(err)
	}
	var exact T
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&exact); err != nil {
		return err
	}
	sent, _ := json.Marshal(exact)
	got, _ := json.Marshal(*payload)
	if bytes.Equal(sent, got) {
		return nil
	}
	for _, number := range longInteger.FindAll(sent, -1) {
		if !bytes.HasSuffix(number, []byte(".")) && !bytes.Contains(got, number) {
			return errors.New("a field of the type any would round an integer; make it an int64 or a json.Number")
		}
	}
	return nil
}

// withoutIndexes takes the indexes of arrays out of an error's path. A fingerprint would take
// "items.1.price" for an id, and make one cause of the faults of different fields.
func withoutIndexes(err error) error {
	if misfit, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		isIndex := func(step string) bool { return strings.Trim(step, "0123456789") == "" }
		misfit.Field = strings.Join(slices.DeleteFunc(strings.Split(misfit.Field, "."), isIndex), ".")
		if misfit.Field == "" {
			misfit.Struct = ""
		}
	}
	return err
}

func hasLongDigits(data []byte) bool {
	run := 0
	for _, b := range data {
		if run++; b < '0' || b > '9' {
			run = 0
		} else if run == 16 {
			return true
		}
	}
	return false
}
