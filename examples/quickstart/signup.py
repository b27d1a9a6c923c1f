import sys

import psycopg
from emails import send_welcome

email = sys.argv[1]
try:
    with psycopg.connect() as db:  # One transaction for the job and the user.
        send_welcome.enqueue(db, {"email": email})
        db.execute("INSERT INTO users (email) VALUES (%s)", [email])
    print("Signed up, and enqueued the job.")
except psycopg.errors.UniqueViolation:
    print("Already signed up, so the job was rolled back.")
