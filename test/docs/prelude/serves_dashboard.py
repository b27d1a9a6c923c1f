"""Starts the given command with a free PORT, and checks that it serves the dashboard."""

import http.client
import os
import socket
import subprocess
import sys
import time

with socket.create_server(("127.0.0.1", 0)) as probe:
    port = probe.getsockname()[1]
server = subprocess.Popen(sys.argv[1:], env=dict(os.environ, PORT=str(port)))
client = http.client.HTTPConnection("127.0.0.1", port)
try:
    while client.sock is None:
        assert server.poll() is None, "the server exited"
        try:
            client.connect()
        except ConnectionRefusedError:
            time.sleep(0.05)
    client.request("POST", "/admin/jobs/api/errors", "{}", {"Jobq-Token": "none"})
    body = client.getresponse().read()
    assert b"mail server unavailable" in body, body
finally:
    server.kill()
