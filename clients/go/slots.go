package jobq

import (
	"slices"
	"sync"
	"time"
)

// Jobs that will start within this time are claimed before a slot is free.
const prefetchTime = 20 * time.Millisecond

const (
	maxPrefetch      = 1000    // default for the Prefetch option
	maxPrefetchBytes = 4000000 // per queue
)

// slots tracks a worker's queues, and how many more jobs each of them can accept.
type slots struct {
	mu       *sync.Mutex
	prefetch int

	queues  []*queue
	removed []*queue // removed by SetQueues while their jobs were running
}

// replace sets the queues and their concurrency, and returns the queues that are no longer served.
// The caller holds mu.
func (s *slots) replace(queues Queues) (dropped []*queue, changed bool) {
	differs := func(q *queue) bool { return queues[q.name] != q.slots }
	if len(queues) == len(s.queues) && !slices.ContainsFunc(s.queues, differs) {
		return nil, false
	}
	// A queue keeps its record, so that its running jobs count against the new limit.
	known := map[string]*queue{}
	for _, q := range slices.Concat(s.queues, s.removed) {
		known[q.name] = q
	}
	s.queues, s.removed = nil, nil
	for name, concurrency := range queues {
		q := known[name]
		if q == nil {
			q = &queue{name: name, prefetch: s.prefetch}
		}
		delete(known, name)
		q.slots = concurrency
		s.queues = append(s.queues, q)
	}
	for _, q := range known {
		q.slots = 0
		dropped = append(dropped, q)
		if q.running > 0 {
			s.removed = append(s.removed, q)
		}
	}
	return dropped, true
}

// list returns the names of the worker's queues, and the concurrency of each.
func (s *slots) list() (names []string, slots []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names = []string{}
	for _, q := range s.queues {
		names, slots = append(names, q.name), append(slots, q.slots)
	}
	return names, slots
}

// concurrency returns the number of slots of each queue.
func (s *slots) concurrency() Queues {
	names, slots := s.list()
	queues := Queues{}
	for i, name := range names {
		queues[name] = slots[i]
	}
	return queues
}

// serves reports whether the worker claims jobs from this queue.
func (s *slots) serves(queue string) bool {
	names, _ := s.list()
	return slices.ContainsFunc(names, func(pattern string) bool { return matches(pattern, queue) })
}

// queue holds the slots of one queue or pattern, and the jobs that wait for them.
type queue struct {
	name      string
	slots     int           // 0 once SetQueues has removed the queue
	prefetch  int           // maximum number of claimed jobs that wait for a slot
	running   int           // slots in use
	ready     []*Job        // claimed jobs that wait for a slot
	meanTime  time.Duration // moving average of the jobs' run time
	meanSize  int           // estimated job size, which rises at once and falls slowly
	claimedAt time.Time     // when the latest jobs arrived
	problem   string        // why the server rejects claims for this queue
	retryAt   time.Time     // when to try again after that

	chunkSize int             // jobs per slot, or 0 if the queue has no bulk handler
	gathering map[*chunk]bool // chunks that have a slot and wait for more jobs
	cooling   int             // cool-downs that have not reached the server yet
	stale     bool            // a cool-down began during the claim, so its jobs must not start
}

// vacancies returns how many more jobs the slots can start, beyond those already waiting.
func (q *queue) vacancies() int {
	vacancies := max(q.slots-q.running, 0)*max(q.chunkSize, 1) - len(q.ready)
	for c := range q.gathering {
		vacancies += c.vacancies
	}
	return vacancies
}

// capacity returns how many jobs to claim for the queue now. While prefetched jobs remain, it lets
// capacity accumulate, because a large claim costs little more than a small one.
func (q *queue) capacity() int {
	prefetch := 0
	if q.meanTime > 0 {
		prefetch = min(int(prefetchTime*time.Duration(q.slots)/q.meanTime), q.prefetch)
		if prefetch*q.meanSize > maxPrefetchBytes {
			prefetch = maxPrefetchBytes / q.meanSize
		}
	}
	capacity := q.vacancies() + prefetch
	if capacity < 0 || q.cooling > 0 || len(q.ready) > 0 && capacity < prefetch/2 {
		return 0
	}
	return capacity
}

// nextFree returns how long a claim may leave out a full queue: half the time until a slot is
// likely to be free. After that, it is a small fraction of the run time, so slots are rarely idle.
func (q *queue) nextFree(now time.Time) time.Duration {
	since := now.Sub(q.claimedAt)
	wait := max((q.meanTime/time.Duration(q.slots)-since)/2, max(q.meanTime, since)/16)
	if len(q.ready) > 0 {
		wait = q.meanTime * time.Duration(len(q.ready)) / time.Duration(2*q.slots)
	}
	return min(max(wait, 5*time.Millisecond), time.Second)
}

// measure records the run time of a job or chunk.
func (q *queue) measure(took time.Duration) {
	if q.meanTime == 0 {
		q.meanTime = took
	}
	q.meanTime += (took-q.meanTime)/16 + 1
}
