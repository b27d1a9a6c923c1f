// Tests of a worker's rows in the jobq.workers view.

package jobq_test

import (
	"testing"

	"jobq"
)

// If the interrupt has no effect, the worker closes its connection and reports on a new one.
func TestWorkerReportsStopAfterAbandoningWait(t *testing.T) {
	run(t, `
		ALTER FUNCTION jobq._interrupt_wait RENAME TO real_interrupt_wait;
		CREATE FUNCTION jobq._interrupt_wait(bigint) RETURNS void LANGUAGE sql AS ''`)
	defer run(t, `
		DROP FUNCTION jobq._interrupt_wait;
		ALTER FUNCTION jobq.real_interrupt_wait RENAME TO _interrupt_wait`)

	name := queue(t, "")
	const listed = "SELECT count(*) FROM jobq.workers WHERE queue = $1"
	stop := start(t, worker(t, jobq.Queues{name: 1}, jobq.Name("abandons")))
	untilValue(t, "1", `SELECT count(*) FROM pg_stat_activity
		WHERE application_name = 'jobq abandons' AND query LIKE '/*%CALL jobq._wait(%'`)
	untilValue(t, "1", listed, name)
	stop()
	equal(t, "rows in jobq.workers", value(t, listed, name), "0")
}
