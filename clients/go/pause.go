package jobq

// Pause lets this worker take no jobs until Resume, for example while a service that its handlers
// need is away. It releases the jobs that no handler has begun, and the others continue. Other
// workers are not affected. Meanwhile the worker is not healthy, and has the reason among its
// problems. A further call only changes the reason. Any goroutine can call Pause, also before Run.
func (w *Worker) Pause(reason string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	began := w.paused == ""
	w.paused = "the worker takes no jobs: " + reason
	if began {
		w.log.Warn(w.paused)
	}
	for _, q := range w.queues {
		w.releaseWaiting(q)
	}
}

// Resume ends a Pause. Without one, it does nothing.
func (w *Worker) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.paused != "" {
		w.paused = ""
		w.log.Info("the worker takes jobs again")
		w.wakeClaims()
	}
}
