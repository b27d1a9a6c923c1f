"""What a handler sees: the job object, outcomes, steps, waits, child jobs and middleware."""
