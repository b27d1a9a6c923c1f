package jobq

// Pause stops this worker from claiming jobs until [Worker.Resume], for example while a downstream
// service is unavailable. Running jobs continue, prefetched jobs are released, and other workers
// are unaffected.
//
// A paused worker reports itself unhealthy with the given reason. Calling Pause again updates the
// reason. You can call it from any goroutine, even before [Worker.Run].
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

// Resume undoes [Worker.Pause]. It does nothing if the worker is not paused.
func (w *Worker) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.paused != "" {
		w.paused = ""
		w.log.Info("the worker takes jobs again")
		w.wakeClaims()
	}
}
