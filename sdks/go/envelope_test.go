package rdq_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"rdq"
)

func TestEveryFixtureIsDecoded(t *testing.T) {
	all := map[string]*rdq.Envelope{}
	for _, path := range must(filepath.Glob("../fixtures/*.json")) {
		all[filepath.Base(path)] = must(rdq.ParseEnvelope(must(os.ReadFile(path))))
	}
	dead := all["dead.json"]
	equal(t, string(dead.Payload), `{"order": 42, "card": "4242"}`)
	equal(t, dead.Seq, 1769860800123456)
	equal(t, dead.CreatedAt.UTC(), time.Date(2026, 1, 31, 12, 0, 0, 123456000, time.UTC))
	equal(t, dead.Attempts[3].Message, "Zoë's card is declined 💳")
	equal(t, dead.Attempts[2].LateOutcome, "SUCCEEDED")
	equal(t, dead.Dead.ErrorClass, rdq.ClassPermanent)
	equal(t, all["future.json"].Dead, dead.Dead)
	equal(t, all["future.json"].Payload, dead.Payload)
	equal(t, all["brief.json"].Payload, nil)
	equal(t, all["succeeded.json"].Payload, []byte{0, 0xff, '\r', '\n', 0x80})
	equal(t, all["succeeded.json"].Attempts[0].StartedAt.IsZero(), true)
	equal(t, all["pending.json"].NextAttemptAt.IsZero(), false)
	equal(t, []int{all["in-flight.json"].AttemptCount, len(all["in-flight.json"].Attempts)}, []int{2, 1})
	equal(t, []bool{all["redacted.json"].Redacted, all["edited.json"].Redacted}, []bool{true, false})
}

func TestWhatIsNoEnvelopeOfVersion1IsRefused(t *testing.T) {
	for text, reason := range map[string]string{
		`{"envelope_version": 2, "id": 7}`: "its version is 2", `{"envelope_version": 1}`: "lacks", `null`: "lacks", `{`: "JSON",
	} {
		if _, err := rdq.ParseEnvelope([]byte(text)); err == nil {
			t.Errorf("%s was accepted", text)
		} else {
			contains(t, err.Error(), reason)
		}
	}
}
