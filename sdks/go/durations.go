package rdq

import "time"

// lacksUnit tells whether a duration looks like a bare number, which Go takes for nanoseconds.
func lacksUnit(d time.Duration) bool { return d > 0 && d < time.Millisecond }

// checkUnit refuses such a setting. It is not for the delay of a task, a snooze or a retry, because
// one that is computed, as by time.Until, may be that short.
func checkUnit(what string, d time.Duration) error {
	if lacksUnit(d) {
		return invalid("%s is %v, which is less than a millisecond; give its unit, as in %d * time.Second", what, d, d)
	}
	return nil
}
