package rdq

import "time"

// A machine that stalls must not make a shutdown give up on its reports.
func init() { reportGrace = time.Minute }

// SpendPatience makes it seem that the database has been away for long.
func (c *Client[Tx]) SpendPatience() {
	c.pool.state().patience.refused(time.Now().Add(-storeLimit), time.Now())
}

// SpendPatience makes the next saves of the task's worker run out of time.
func (t TaskInfo) SpendPatience() { t.claim.sessions.patience = 0 }
