"""verifier.py PORT SECRET: answers 204 to a request that is signed with the secret, or else 401."""

import sys

from flask import Flask, request
from standardwebhooks import Webhook, WebhookVerificationError

app = Flask(__name__)


@app.post("/")
def verify():
    try:
        Webhook(sys.argv[2]).verify(request.get_data(), dict(request.headers))
    except WebhookVerificationError as error:
        return str(error), 401
    return "", 204


app.run(port=int(sys.argv[1]))
