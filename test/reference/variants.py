"""SQL functions that are just alternative forms of the modeled functions."""

from model import Model, Refused, require


class ModelWithVariants(Model):
    def call(self, function, arguments):
        """Returns the call's result, or the Refused exception that it raised."""
        try:
            return getattr(self, function.replace("await", "await_"))(**arguments)
        except Refused as refused:
            return refused

    def enqueue_many(self, queue, payloads, group_keys, unique_keys, costs, **options):
        names = "payload", "group_key", "unique_key", "cost"
        jobs = [dict(zip(names, job)) for job in zip(payloads, group_keys, unique_keys, costs)]
        last = {key: n for n, key in enumerate(unique_keys) if key}
        replaces = options.get("on_conflict") == "replace"
        counts = [last[key] if key and replaces else n for n, key in enumerate(unique_keys)]
        # Do a dry run on a copy first, so that a rejected element leaves the model unchanged.
        for model in self.copy(), self:
            job_ids = {n: model.enqueue(queue, **jobs[n], **options) for n in sorted(set(counts))}
        return [job_ids[n] for n in counts]

    def dequeue_any(self, rows, queues, **options):
        self.dequeue(rows, queues[0], **options)

    def _dequeue_any(self, rows, claim_id, **options):
        self.dequeue_any(rows, **options)
        for row in rows:
            self.leases[row["token"]].claim_id = claim_id
            wait = self.jobs[row["job_id"]].last_wait
            require(row["last_wait"] == wait, 20, f"{row['job_id']} must reach the wait {wait}")

    def _step(self, job_id, token, name, result, replace):
        self.step(job_id, token, name, result, "replace" if replace else "keep")
        return "cancel" if self.jobs[job_id].told_to_stop else "ok"  # rule 19

    def _spawn(self, job_id, token, step, jobs):
        if self.held(job_id, token)[0].told_to_stop:
            return "cancel"  # rule 19
        self.spawn(job_id, token, step, jobs)
        return "ok"

    def complete_and_dequeue(self, rows, job_id, token, result, **options):
        self.complete(job_id, token, result)
        self.dequeue(rows, **options)

    def ack(self, job_id, token):
        return self.complete(job_id, token)

    def nack(self, job_id, token):
        return self.fail(job_id, token, retry_in=0)

    def each(self, function, job_ids, tokens, options):
        statuses = []
        for job_id, token in zip(job_ids, tokens):
            answer = self.call(function, {"job_id": job_id, "token": token} | options)
            if isinstance(answer, Refused):
                answer = {"JQ001": "lost", "JQ002": "out_of_order"}[answer.args[0]]
            elif function == "complete":
                answer = "ok" if answer else "already"
            statuses.append(answer)
        return statuses

    def complete_many(self, job_ids, tokens):
        return self.each("complete", job_ids, tokens, {})

    def fail_many(self, job_ids, tokens, **options):
        return self.each("fail", job_ids, tokens, options)

    def release_many(self, job_ids, tokens, **options):
        return self.each("release", job_ids, tokens, options)

    def extend_many(self, job_ids, tokens, **options):
        return self.each("extend", job_ids, tokens, options)
