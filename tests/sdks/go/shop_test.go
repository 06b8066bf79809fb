package main

import (
	"testing"

	"rdq"
	"rdq/rdqtest"
)

func TestAnUnknownOrderIsNotRetried(t *testing.T) {
	err := charge(t.Context(), rdqtest.NewTask(Charge{0}))
	if rdq.Describe(err).Class != rdq.ClassPermanent {
		t.Fatal(err)
	}
}
