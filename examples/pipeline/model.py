"""A mock language model service, in which each word counts as one token.

    POST /summarize   {"user", "prompt", "max_tokens"} -> {"text", "tokens"}, or 429
    POST /overload    {"seconds"}: return 429 for this long, regardless of the budget
    GET  /usage       usage statistics

Like real services, it enforces a rate limit with a token bucket. Calls that exceed the available
tokens get a 429 response with a Retry-After header.
"""

import collections
import http.server
import json
import math
import re
import threading
import time

BUCKET_SECONDS = 5  # bucket capacity, in seconds' worth of tokens


def summary_of(prompt, max_tokens):
    """Fakes a summary from the first sentence and the most frequent long words."""
    sentence = re.split(r"(?<=[.!?]) ", prompt, maxsplit=1)[0].split()[: max_tokens // 2]
    frequent = collections.Counter(re.findall(r"[a-z]{7,}", prompt)).most_common(max_tokens // 4)
    return " ".join(sentence + [word for word, _ in frequent])


class Model(http.server.ThreadingHTTPServer):
    request_queue_size = 100

    def __init__(self, port=8091, tokens_per_minute=120_000, seconds_per_call=0.5):
        super().__init__(("127.0.0.1", port), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.seconds_per_call = seconds_per_call
        self.rate = tokens_per_minute / 60
        self.lock = threading.Lock()
        self.bucket = self.rate * BUCKET_SECONDS
        self.filled = time.monotonic()
        self.overloaded_until = 0
        self.running = collections.Counter()  # in-flight calls per user
        self.usage = {"calls": 0, "tokens": 0, "refused": 0, "most_at_once": {}}

    def admit(self, user, tokens):
        """Charges for a call and returns 0, or rejects it and returns the seconds to wait."""
        with self.lock:
            now = time.monotonic()
            self.bucket = min(
                self.bucket + (now - self.filled) * self.rate, self.rate * BUCKET_SECONDS
            )
            self.filled = now
            wait = max(self.overloaded_until - now, (tokens - self.bucket) / self.rate)
            if wait > 0:
                self.usage["refused"] += 1
                return math.ceil(wait)
            self.bucket -= tokens
            self.running[user] += 1
            self.usage["calls"] += 1
            self.usage["tokens"] += tokens
            most = self.usage["most_at_once"]
            most[user] = max(most.get(user, 0), self.running[user])
            return 0

    def summarize(self, user, prompt, max_tokens):
        """Returns the response as (status, body, headers)."""
        text = summary_of(prompt, max_tokens)
        tokens = len(prompt.split()) + len(text.split())
        if tokens > self.rate * BUCKET_SECONDS:
            return 413, {"error": "the prompt is too long"}, {}
        if wait := self.admit(user, tokens):
            return 429, {"error": "too many tokens"}, {"Retry-After": wait}
        time.sleep(self.seconds_per_call)
        with self.lock:
            self.running[user] -= 1
        return 200, {"text": text, "tokens": tokens}, {}

    def overload(self, seconds):
        self.overloaded_until = time.monotonic() + seconds
        return 200, {}, {}

    def start(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path != "/usage":
            return self.send_error(404)
        with self.server.lock:
            self.answer(200, self.server.usage, {})

    def do_POST(self):
        calls = {"/summarize": self.server.summarize, "/overload": self.server.overload}
        if self.path not in calls:
            return self.send_error(404)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(*calls[self.path](**body))

    def answer(self, status, body, headers):
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_request(self, *arguments):
        pass


if __name__ == "__main__":
    model = Model()
    print(f"The model is at {model.url}", flush=True)
    model.serve_forever()
