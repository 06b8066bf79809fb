package rdq

import "time"

// A machine that stalls must not make a shutdown give up on its reports.
func init() { reportGrace = time.Minute }
