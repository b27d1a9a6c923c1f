import psycopg

with psycopg.connect() as db:
    job = db.execute(
        "SELECT job_id, token, payload FROM jobq.dequeue('mail', wait => '10 s')"
    ).fetchone()
    print("send a mail to", job[2]["to"])
    db.execute("SELECT jobq.complete(%s, %s)", job[:2])
