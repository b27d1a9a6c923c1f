package jobq

import (
	"fmt"
	"runtime"
	"strings"
	"time"
)

// Jobs that will start within this time are claimed before a slot is free.
const prefetchTime = 20 * time.Millisecond

const (
	maxWait          = 200 * time.Millisecond // of a claimed job for a slot, before it is released
	maxPrefetch      = 1000                   // claimed jobs that wait for a slot, unless the option Prefetch says otherwise
	maxPrefetchBytes = 4000000                // per queue
	maxQueues        = 64                     // in one call of dequeue_any
	claimWait        = time.Second            // of a claim for a job; after that, the worker is idle
	idleWait         = 30 * time.Second       // of an idle worker in one call
)

// queue is what the worker knows about one of its queues.
type queue struct {
	name     string
	slots    int           // 0 once SetQueues has removed the queue
	prefetch int           // the most claimed jobs that may wait for a slot
	running  int           // slots that are in use
	ready    []*Job        // claimed jobs that wait for a slot
	mean     time.Duration // of the run time of the jobs
	size     int           // their mean size; it rises at once, and falls slowly
	fed      time.Time     // when the latest jobs came
	problem  string        // why the server refuses to give jobs of this queue
	again    time.Time     // when to ask it again

	chunkSize int             // how many jobs one slot can take, or 0 if it takes no chunks
	gathering map[*chunk]bool // chunks that have a slot, and wait for more jobs
	cooling   int             // cool-downs of the queue that the server does not have yet
	stale     bool            // one has begun since the last claim was sent, so its jobs must not start
}

// room returns how many more jobs the slots can take than wait for them.
func (q *queue) room() int {
	room := max(q.slots-q.running, 0)*max(q.chunkSize, 1) - len(q.ready)
	for c := range q.gathering {
		room += c.room
	}
	return room
}

// capacity returns how many jobs the queue can take now. As long as claimed jobs wait for a slot,
// it collects capacity for many, because a claim of many jobs costs little more than a claim of
// one.
func (q *queue) capacity() int {
	prefetch := 0
	if q.mean > 0 {
		prefetch = min(int(prefetchTime*time.Duration(q.slots)/q.mean), q.prefetch)
		if prefetch*q.size > maxPrefetchBytes {
			prefetch = maxPrefetchBytes / q.size
		}
	}
	capacity := q.room() + prefetch
	if capacity < 0 || q.cooling > 0 || len(q.ready) > 0 && capacity < prefetch/2 {
		return 0
	}
	return capacity
}

// nextFree returns how long a claim can leave out a queue that has no capacity now: half of the
// time until a slot is likely to be free. From then on, it is so short that the slots stand idle
// for a small part of the time that the jobs take.
func (q *queue) nextFree(now time.Time) time.Duration {
	since := now.Sub(q.fed)
	wait := max((q.mean/time.Duration(q.slots)-since)/2, max(q.mean, since)/16)
	if len(q.ready) > 0 {
		wait = q.mean * time.Duration(len(q.ready)) / time.Duration(2*q.slots)
	}
	return min(max(wait, 5*time.Millisecond), time.Second)
}

// request is what one claim asks for.
type request struct {
	queues     []*queue
	names      arg    // text[]
	each       string // int[]: how many jobs of each queue
	total      int
	groupBatch string        // int[]: how many jobs of one group, in each queue
	wait       time.Duration // until a queue that it leaves out may have capacity
}

// queueOf returns the queue of the request that has this name, or else the pattern for it.
func (r *request) queueOf(name string) (pattern *queue) {
	for _, q := range r.queues {
		if q.name == name {
			return q
		}
		if pattern == nil && matches(q.name, name) {
			pattern = q
		}
	}
	return pattern
}

// nextRequest returns what to ask for now, or nil if there is capacity for nothing. The queues take
// turns to be the first. The caller has locked the worker.
func (w *Worker) nextRequest(now time.Time) *request {
	if w.stopping || w.paused != "" || w.limits.reached || w.isBehind(now) {
		return nil
	}
	most := w.prefetch
	for _, q := range w.queues {
		most += q.room()
	}
	r, each, batches := &request{wait: time.Minute}, []string{}, []string{}
	for i := 0; i < len(w.queues) && len(r.queues) < maxQueues; i++ {
		w.turn = (w.turn + 1) % len(w.queues)
		q := w.queues[w.turn]
		capacity := q.capacity()
		if capacity == 0 {
			r.wait = min(r.wait, q.nextFree(now))
		}
		if capacity == 0 || now.Before(q.again) {
			continue
		}
		groupBatch := 1
		if q.mean > 0 && q.mean < prefetchTime {
			groupBatch = int(prefetchTime / q.mean)
		}
		groupBatch = min(64, max(min(groupBatch, w.prefetch+1), q.chunkSize))
		batches = append(batches, fmt.Sprint(groupBatch))
		r.total = min(r.total+capacity, most)
		r.queues, q.stale = append(r.queues, q), false
		each = append(each, fmt.Sprint(capacity))
	}
	if len(w.queues) <= maxQueues {
		w.turn++
	}
	r.total = min(min(r.total, 10000), w.limits.maxJobs-w.limits.taken)
	if r.total < 1 {
		return nil
	}
	r.names = texts(len(r.queues), func(i int) []byte { return []byte(r.queues[i].name) })
	r.each = "{" + strings.Join(each, ",") + "}"
	r.groupBatch = "{" + strings.Join(batches, ",") + "}"
	return r
}

// claimJobs takes jobs, waits for them and extends leases until the worker is over.
func (w *Worker) claimJobs() {
	defer w.claims.close()
	empty := map[*queue]bool{} // for UntilEmpty: where claims found nothing since the last job ended
	looked := false            // it is time for a claim that does not wait
	idle := false              // a claim has waited in vain, and no job has come since
	woken := false             // the wait of the idle worker has just ended because of a job
	queueCount := 0
	started, reported := time.Now(), time.Time{}
	for {
		if within(w.over, 0, nil) {
			if w.claims.pg != nil {
				w.report(started, true, time.Second)
			}
			return
		}
		if w.claims.pg == nil && w.claims.connect() != nil {
			continue
		}
		// During trouble there is no report, because its success would count as the end of it.
		// Without queues, however, there is no claim that could end it.
		mayReport := w.claims.pause == 0 || queueCount == 0
		if time.Since(reported) >= reportEvery && mayReport && !woken {
			reported = time.Now()
			w.report(started, false, 5*time.Second)
			continue
		}
		// After trouble, the answer shall soon show whether it is over.
		looked = looked || w.claims.pause > 0
		w.mu.Lock()
		if w.queuesChanged {
			w.queuesChanged, reported, idle, woken = false, time.Time{}, false, false
			clear(empty)
			w.mu.Unlock()
			continue
		}
		queueCount = len(w.queues)
		jobless := w.claimed.next == &w.claimed
		if jobless {
			w.nextHeartbeat = time.Time{}
		}
		if !w.allowClaim(jobless) && jobless && !w.stopping {
			w.stopReason = w.limits.reason
			w.stop()
		}
		mayEnd := jobless && w.limits.untilEmpty
		if mayEnd {
			w.endIfRefused()
			looked = true
		}
		now := time.Now()
		wait := idleWait
		if !w.nextHeartbeat.IsZero() {
			wait = min(wait, w.nextHeartbeat.Sub(now))
		}
		for _, q := range w.queues {
			if now.Before(q.again) {
				wait = min(wait, q.again.Sub(now))
			} else if q.problem != "" && q.capacity() > 0 {
				looked = true
			}
			if len(q.ready) > 0 {
				if left := q.ready[0].claimed.Add(maxWait).Sub(now); left > 0 {
					wait = min(wait, left)
				} else {
					// Its slots have got slower jobs than before. Other workers may be free.
					q.mean = max(q.mean, maxWait)
					w.releaseWaiting(q)
				}
			}
		}
		var r *request
		if wait > 0 {
			r = w.nextRequest(now)
			w.asleep, w.claiming = r == nil, r != nil
		}
		w.mu.Unlock()

		var jobs []*Job
		var err error
		answered := false
		woken = false
		switch {
		case wait <= 0:
			w.extendLeases()
			continue
		case r == nil && mayEnd && queueCount == 0 && !w.limits.reached:
			w.reach("it has no queues")
			continue
		case r == nil:
			w.sleep(wait)
			continue
		case idle && r.wait == time.Minute && !looked && !w.router && !w.claims.setsIsolation:
			woken, err = w.waitForJob(r, wait)
			idle = !woken && err == nil
		default:
			wait = min(min(wait, r.wait), claimWait)
			if queueCount > maxQueues {
				wait = min(wait, 100*time.Millisecond) // the other queues have their turn, too
			}
			if w.limits.untilEmpty {
				wait = min(wait, 50*time.Millisecond)
			}
			if w.poll || looked {
				wait = 0
			}
			jobs, err = w.claim(r, wait)
			answered = err == nil
			looked, idle = false, wait == claimWait && len(jobs) == 0 && err == nil
		}
		w.mu.Lock()
		w.claiming = false
		if answered {
			w.lastClaim = time.Now()
		}
		w.accept(jobs)
		if err == nil {
			for _, q := range r.queues {
				q.problem = ""
				if mayEnd {
					empty[q] = true
				}
			}
		}
		w.mu.Unlock()
		if len(jobs) == 1 {
			runtime.Gosched() // its handler begins before the next claim
		}
		if err != nil {
			w.refused(r, err)
		} else if len(jobs) > 0 {
			if len(empty) > 0 {
				empty = map[*queue]bool{}
			}
		} else if len(empty) == queueCount {
			w.endIfEmpty()
		} else if w.poll {
			w.sleep(time.Second)
		}
	}
}

// sleep waits until there may be capacity for jobs.
func (w *Worker) sleep(limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-w.wake:
	case <-timer.C:
	case <-w.over:
	}
}

// interruptWhile interrupts the current claim until isObsolete, which runs with the worker locked,
// returns false. At a router or pooler, a claim takes up to a second to return by itself.
// interruptWhile does not wait for a server that has stopped answering.
func (w *Worker) interruptWhile(isObsolete func() bool) {
	for tries := 0; tries < 100; tries++ {
		w.mu.Lock()
		obsolete := isObsolete()
		w.mu.Unlock()
		if !obsolete || !w.claims.interrupt() {
			return
		}
		within(w.over, 20*time.Millisecond, nil)
	}
}

// capacityFreed wakes claimJobs if it sleeps until a queue can take more jobs, and this one can.
// The caller has locked the worker.
func (w *Worker) capacityFreed(q *queue) {
	if w.asleep && q.capacity() > 0 {
		w.wakeClaims()
	}
}

// wakeClaims ends the sleep of claimJobs. The caller has locked the worker.
func (w *Worker) wakeClaims() {
	w.asleep = false
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// accept gives claimed jobs to the slots of their queues. The caller has locked the worker.
func (w *Worker) accept(jobs []*Job) {
	if len(jobs) > 0 {
		w.holdBack(jobs, time.Now())
	}
	for i, job := range jobs {
		job.previous, job.next = w.claimed.previous, &w.claimed
		job.previous.next, job.next.previous = job, job
		w.watch(job)
		size := len(job.payload) + len(job.headers) + len(job.steps)
		job.q.size = max(size, job.q.size+(size-job.q.size)/16)
		w.count(job, 1)
		if i > 0 && job.GroupKey != "" && job.Token == jobs[i-1].Token {
			jobs[i-1].follower, job.follows = job, true
			continue
		}
		q := job.q
		if q.stale || w.paused != "" {
			w.abort(job, AbortStop)
		}
		q.fed = job.claimed
		q.ready = append(q.ready, job)
		w.startSlot(q)
	}
	for _, job := range jobs {
		if job.q.slots == 0 { // the queue was removed during the claim
			w.releaseWaiting(job.q)
		}
	}
	for i := 0; i < len(w.queues) && len(w.many) > 0; i++ {
		w.queues[i].feedChunks()
	}
}

// refused looks which queues are the reason for an error of the server, and leaves them alone for a
// second. The others continue.
func (w *Worker) refused(r *request, err error) {
	state := sqlState(err)
	if state == "57014" { // interrupt has done that
		return
	}
	if state == "" || w.claims.pg == nil {
		return
	}
	// Errors of class 42 are about a queue or a privilege. If no probe gets one, its cause is gone.
	explained := strings.HasPrefix(state, "42")
	for _, q := range r.queues {
		problem := err
		if len(r.queues) > 1 {
			problem = w.probe(q)
		}
		if sqlState(problem) != "" {
			w.avoid(q, problem)
			explained = true
		}
	}
	if !explained {
		for _, q := range r.queues {
			w.avoid(q, err)
		}
	}
}

// avoid asks for no jobs of the queue for a second, and logs why.
func (w *Worker) avoid(q *queue, err error) {
	problem := fmt.Sprintf("no jobs from queue %q: %s", q.name, reasonOf(err))
	w.mu.Lock()
	said := q.problem == problem
	q.problem, q.again = problem, time.Now().Add(time.Second)
	w.mu.Unlock()
	if !said {
		w.log.Error(problem, "queue", q.name)
	}
}
