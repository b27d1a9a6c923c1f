"""Sample workload for the demo dashboard: examples/pipeline plus four more queues.

It simulates recurring incidents, which you can resolve from the dashboard:

- Every ten minutes, the mail server and one tenant's bank go down for a few seconds. Emails become
  dead jobs, and a failed invoice blocks that tenant's later invoices.
- Every ten minutes, a worker crashes while holding every slot in the webhooks queue.
- After six minutes, the mail server slows down for half an hour.
- Every two minutes, the model returns HTTP 429 for ten seconds, and its queue cools down.
- The "umbrella" tenant has no reviewer, so its document keeps waiting for the "approved" signal.

Running this file as a script starts the worker that crashes.
"""

import itertools
import math
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback

import demo
import jobq
import model
import pipeline

WEBHOOK_SLOTS = 4
TROUBLE_EVERY = 600  # seconds
HARM_DONE = "SELECT bool_and(dead > 0) FROM jobq.queues WHERE queue IN ('mail', 'billing')"
outage = threading.Event()
slow_mail = threading.Event()


def work(seconds):
    """Simulates work by sleeping for about `seconds`, and occasionally much longer."""
    time.sleep(seconds * random.lognormvariate(0, 0.5))


@jobq.job(queue="mail", max_attempts=2)
def send_receipt(mail):
    if outage.is_set():
        raise ConnectionRefusedError("mail.example.org:587 refused the connection")
    work(0.6 if slow_mail.is_set() else 0.1)


@jobq.job(queue="billing", max_attempts=1, group_key=lambda invoice: invoice["tenant"])
def charge_invoice(invoice):
    if outage.is_set() and invoice["tenant"] == "globex":
        raise TimeoutError("the bank did not respond")
    work(0.4)


@jobq.job(queue="webhooks")
def deliver(event):
    work(0.2)


@jobq.job(queue="reports")
def usage_report(_, job: jobq.Job):
    for tenant in demo.TENANTS:
        job.log(f"Totaling token usage for {tenant}.")
        work(1)


def run_dying_worker():
    """Claims jobs until it holds every slot in the webhooks queue, then kills itself."""
    all_slots = threading.Barrier(WEBHOOK_SLOTS, lambda: os.kill(os.getpid(), signal.SIGKILL))

    @jobq.job(queue="webhooks", name="deliver")
    def hang(event):
        all_slots.wait()

    slots = {"webhooks": WEBHOOK_SLOTS}
    jobq.Worker(jobs=[hang], queues=slots, name="hooks-2", version="4.17.2", prefetch=0).run()


def cause_troubles(db, service, second):
    if second % TROUBLE_EVERY == 0:
        outage.set()
        charge_invoice.enqueue(db, {"tenant": "globex", "euro": 120})
        in_background(subprocess.run, [sys.executable, "-B", __file__])
    # Keep the outage going until both queues have a dead job, even if the workers are slow.
    if second % TROUBLE_EVERY >= 8 and outage.is_set() and db.execute(HARM_DONE).fetchone()[0]:
        outage.clear()
    if second % 3600 == 6 * 60:
        slow_mail.set()
    if second % 3600 == 36 * 60:
        slow_mail.clear()
    if second % 120 == 10:
        service.overload(10)


def play_customers(db, service):
    tenants = itertools.cycle(demo.TENANTS)
    for second in itertools.count():
        cause_troubles(db, service, second)
        tenant = next(tenants)
        mails = round(random.uniform(1, 3) + math.sin(second / 100))
        for _ in range(mails):
            send_receipt.enqueue(db, {"to": f"user{random.randrange(1000)}@{tenant}.example"})
        deliver.enqueue(db, {"url": f"https://{tenant}.example/hooks", "event": "order.paid"})
        if second % 4 == 0:
            charge_invoice.enqueue(db, {"tenant": tenant, "euro": random.randrange(5, 500)})
        time.sleep(1)


def in_background(function, *arguments):
    """Runs a function in a thread. If it raises, the process exits instead of appearing idle."""

    def run():
        try:
            function(*arguments)
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


def start(db):
    """Sets up the queues and schedules, and starts the background threads, which keep using db."""
    pipeline.create_queues(db)
    # Per-name statistics are computed from the job history, so retain completed jobs.
    db.execute("SELECT jobq.alter_queue('documents.model', keep_completed => '1 hour')")
    for queue in "mail", "billing", "reports":
        jobq.create_queue(db, queue, events=["failed", "dead"])
    jobq.create_queue(db, "webhooks", concurrency=WEBHOOK_SLOTS, lease="5 min")
    usage_report.schedule(db, "* * * * *", {}, name="usage-report")
    send_receipt.schedule(db, "0 7 * * mon", {"to": "all@acme.example"}, name="weekly-digest")
    contract = pipeline.Text("umbrella", "contract.txt", "The parties agree as follows.")
    pipeline.process.enqueue(db, contract, unique_key="contract", on_conflict="skip")

    service = model.Model(0, pipeline.TOKENS_PER_MINUTE).start()
    os.environ["MODEL_URL"] = service.url
    workers = {
        "documents-1": [pipeline.process, pipeline.summarize],
        "shop-1": [send_receipt, charge_invoice, usage_report],
        "hooks-1": [deliver],
    }
    for name, jobs in workers.items():
        in_background(jobq.Worker(jobs=jobs, name=name, version="4.18.0").run)
    in_background(demo.play_users, "", demo.MANUAL)
    in_background(play_customers, db, service)


if __name__ == "__main__":
    run_dying_worker()
