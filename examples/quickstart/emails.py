import jobq


@jobq.job(queue="email", max_attempts=5)
def send_welcome(user: dict):
    print("Welcome,", user["email"])
