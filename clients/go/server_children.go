package jobq

import (
	"cmp"
	"context"
	"encoding/json"

	"jobq/internal/errtext"
)

const duplicateObject = "42710"

func (s serverStore) findChildren(step string, failed []failedChild) (children []Child, err error) {
	var ids []int64
	if stored, ok := s.findStep(step); !ok || json.Unmarshal(stored, &ids) != nil {
		return nil, nil
	}
	finished, err := s.loadFinishedWaits()
	if err != nil {
		return nil, err
	}
	for _, child := range failed {
		finished.Children[child.ID] = Child{} // see withFailures
	}
	for _, id := range ids {
		child, ok := finished.Children[id]
		if !ok {
			return nil, nil
		}
		child.ID = id
		children = append(children, child)
	}
	return children, s.checkReadable(children)
}

func (s serverStore) findDiscarded(ids []int64) (string, error) {
	list := intArray(ids)
	resp, err := s.execute(s.run.tx.Load(), &operation{action: actionDiscardedChild, text: list},
		"SELECT jobq._discarded_child($1, $2, $3::text::bigint[]), NULL", list)
	return resp.status, err
}

// awaitChildrenSQL is a FROM item that spawns and awaits the children of job j with token t. It
// produces the columns status and children. The status is NULL if queue q must be created first.
const awaitChildrenSQL = `LATERAL (
	SELECT min(status) AS status, json_agg(json_build_object('ID', job_id, 'State', state,
		'Result', result, 'Error', error) ORDER BY i)::text AS children
	FROM jobq.await(j, t, jobq.spawn(j, t, step, jobs::jsonb))
		WITH ORDINALITY a(status, job_id, state, result, error, i)
	WHERE NOT jobq._can_create_queue(q)) c`

// spawnSQL is like awaitChildrenSQL, but is an expression for the status, and does not wait.
const spawnSQL = `CASE WHEN NOT jobq._can_create_queue(q)
	THEN jobq._spawn(j, t, step, jobs::jsonb) END`

// spawnArgumentsSQL is a FROM item with the arguments of either statement, for a single job.
const spawnArgumentsSQL = `(VALUES ($1::bigint, $2::bigint, $3::text, $4::text, $5::text))
	x(j, t, step, jobs, q)`

func (s serverStore) startChildren(
	ctx context.Context, tx *jobTransaction, step string, jobs childJobs,
) error {
	return jobs.serialize(ctx, func(text []byte) error {
		_, err := s.spawn(tx,
			operation{action: actionSpawn, text: step, value: text, queue: jobs.queue},
			`SELECT `+spawnSQL+`, NULL FROM `+spawnArgumentsSQL)
		return err
	})
}

func (s serverStore) awaitChildren(step, queue string) ([]Child, error) {
	return s.spawnAndAwait(step, []byte("[]"), queue)
}

func (s serverStore) runChildren(
	ctx context.Context, step string, jobs childJobs,
) (children []Child, err error) {
	if jobs.count == 0 {
		return nil, nil
	}
	var suspended error // hidden from middleware, which would mistake it for a failed enqueue
	err = jobs.serialize(ctx, func(text []byte) (err error) {
		if children, err = s.spawnAndAwait(step, text, jobs.queue); isRefusal(err) {
			suspended, err = err, nil
		}
		return err
	})
	return children, cmp.Or(err, suspended)
}

// spawnAndAwait calls jobq.spawn and jobq.await. It returns ErrSuspended if the children have not
// all finished.
func (s serverStore) spawnAndAwait(
	step string, jobs []byte, queue string,
) (children []Child, err error) {
	resp, err := s.spawn(s.run.tx.Load(),
		operation{action: actionAwait, text: step, value: jobs, queue: queue},
		`SELECT status, children FROM `+spawnArgumentsSQL+`, `+awaitChildrenSQL)
	if err == nil {
		err = s.run.checkSuspended(resp.status)
	}
	if err == nil && resp.status != "" {
		err = json.Unmarshal(resp.value, &children)
	}
	return children, cmp.Or(err, s.checkReadable(children))
}

// spawn sends a request that enqueues child jobs. If their queue does not exist and the role may
// create queues, it creates the queue and retries.
func (s serverStore) spawn(
	tx *jobTransaction, request operation, query string,
) (operationResponse, error) {
	step, queue := request.text, request.queue
	send := func() (operationResponse, error) {
		fresh := request // the results loop owns each operation that it gets
		resp, err := s.execute(tx, &fresh, query, step, string(request.value), queue)
		if resp.status == statusCancel {
			return resp, abortErrors[AbortCancelled]
		}
		if errtext.SQLState(err) == duplicateObject {
			return resp, &keyTakenError{err}
		}
		if err == nil && resp.status != "" {
			s.onSaved(tx, step)
		}
		return resp, err
	}
	resp, err := send()
	if err != nil || resp.status != "" {
		return resp, err
	}
	if tx != nil {
		_, err = CreateQueue(s.run.ctx, tx, queue, OnConflict(ConflictKeep))
	} else {
		_, err = s.execute(nil, &operation{action: actionCreateQueue, queue: queue}, "")
	}
	if err != nil {
		return resp, err
	}
	return send()
}
