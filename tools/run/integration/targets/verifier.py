"""Usage: verifier.py PORT SECRET. Responds 204 to correctly signed requests, otherwise 401."""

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
