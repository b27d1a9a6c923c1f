"""Connects to the servers that peers.sh has started: PostgreSQL, Redis and Toxiproxy."""

import http.client
import json
import os
import statistics
import time

import psycopg
import redis
from process import Failed

PASSWORD = os.environ["PGPASSWORD"]
REDIS = redis.Redis(unix_socket_path=os.environ["REDIS_SOCKET"], password=PASSWORD)
PORTS = {"local": {"postgres": os.environ["PGPORT"], "redis": os.environ["REDIS_PORT"]}}


def sql(database, *statements):
    with psycopg.connect(dbname=database, autocommit=True) as db:
        for statement in statements:
            db.execute(statement)


def toxiproxy(path, **body):
    connection = http.client.HTTPConnection("127.0.0.1", int(os.environ["PROXY_PORT"]))
    connection.request("POST", path, json.dumps(body))
    response = json.load(connection.getresponse())
    if "error" in response:
        raise Failed(f"Toxiproxy: {response['error']}")
    return response


def add_network_delay():
    """Opens the cloud setting's ports, which delay every response by 1 ms."""
    PORTS["cloud"] = {}
    for name, port in PORTS["local"].items():
        proxy = toxiproxy("/proxies", name=name, listen="127.0.0.1:0", upstream=f"127.0.0.1:{port}")
        toxiproxy(f"/proxies/{name}/toxics", type="latency", attributes={"latency": 1})
        PORTS["cloud"][name] = proxy["listen"].split(":")[1]


def addresses(setting):
    """Returns the environment variables for connecting over TCP in a setting."""
    ports = PORTS[setting]
    return {
        "PGHOST": "127.0.0.1",
        "PGPORT": ports["postgres"],
        "PEERS_URL": f"postgresql://postgres:{PASSWORD}@127.0.0.1:{ports['postgres']}/compare",
        "PEERS_REDIS": f"redis://:{PASSWORD}@127.0.0.1:{ports['redis']}",
    }


def round_trips():
    """Returns the median duration of SELECT 1 in each setting, in milliseconds."""
    medians = {}
    for setting, ports in PORTS.items():
        with psycopg.connect(host="127.0.0.1", port=ports["postgres"], autocommit=True) as db:
            times = []
            for _ in range(200):
                start = time.monotonic()
                db.execute("SELECT 1")
                times.append(time.monotonic() - start)
        medians[setting] = 1000 * statistics.median(times)
    return medians
