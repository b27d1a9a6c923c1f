// Tests of a worker's rows in the jobq.workers view.

package jobq_test

import (
	"testing"

	"jobq"
)

// The cancel request that interrupts the worker's last wait can also hit the next statement.
func TestCancelledFinalReportIsRetried(t *testing.T) {
	run(t, `
		CREATE SEQUENCE final_reports;
		ALTER FUNCTION jobq.report_worker RENAME TO real_report_worker;
		CREATE FUNCTION jobq.report_worker(text, text[], int[], text, text, interval, stopped bool)
		RETURNS bool LANGUAGE plpgsql AS $$
		BEGIN
			IF stopped AND nextval('final_reports') = 1 THEN
				RAISE query_canceled;
			END IF;
			RETURN jobq.real_report_worker($1, $2, $3, $4, $5, $6, stopped);
		END $$`)
	defer run(t, `
		DROP SEQUENCE final_reports;
		DROP FUNCTION jobq.report_worker;
		ALTER FUNCTION jobq.real_report_worker RENAME TO report_worker`)

	name := queue(t, "")
	const listed = "SELECT count(*) FROM jobq.workers WHERE queue = $1"
	stop := start(t, worker(t, jobq.Queues{name: 1}))
	untilValue(t, "1", listed, name)
	stop()
	untilValue(t, "0", listed, name)
}
