package rdq

import (
	"testing"
	"time"
)

func second(n int) time.Time { return time.Unix(int64(n), 0) }

func TestPatienceCountsFromTheFirstRefusalAndRenewsAfterACommitOrAQuietMinute(t *testing.T) {
	var p storePatience
	expect := func(waits bool, seconds ...int) {
		for _, n := range seconds {
			if p.refused(second(n), second(n)) != waits {
				t.Errorf("at second %d, waiting should be %v", n, waits)
			}
		}
	}
	expect(true, 0, 9)
	expect(false, 10, 69, 128)
	expect(true, 188, 197)
	expect(false, 198)
	p.committed(second(199))
	expect(true, 200, 209)
}

func TestInALongOutageOneTryInTenSecondsIsLongAndACommitPutsOffAll(t *testing.T) {
	var p storePatience
	p.refused(second(0), second(10))
	for i, want := range []time.Duration{storeLimit, shortLimit, storeLimit, shortLimit} {
		if got := p.beginTry(second(10 + 5*i)); got != want {
			t.Errorf("try %d has %v, want %v", i, got, want)
		}
	}
	before := p.deadline(second(25), shortLimit)
	p.committed(second(26))
	if after := p.deadline(second(25), shortLimit); !before.Equal(second(27)) || !after.Equal(second(36)) {
		t.Errorf("the deadline has moved from %v to %v", before, after)
	}
}
