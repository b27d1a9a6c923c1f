"""Kills the primary of a Patroni cluster under load, while workers use a multi-host URL."""

import json
import os
import re
import secrets
import signal
import socket
import urllib.request

import app
from load import check_progress, handlers_blocked, require, run_suite, set_up_shard
from servers import AS_SERVER, TMP, Server, becomes, start_process

HOST = "127.0.0.1"
PASSWORD = os.environ["PGPASSWORD"] = secrets.token_hex()


def documented(pattern):
    return re.search(pattern, app.PAGE.read_text(), re.M)[1]


def free_port():
    with socket.create_server((HOST, 0)) as listener:
        return listener.getsockname()[1]


def responds(url):
    """Returns whether a GET request succeeds."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2):
            return True
    except OSError:
        return False


def start_etcd():
    """Returns the address that clients connect to."""
    client, peer = f"{HOST}:{free_port()}", f"http://{HOST}:{free_port()}"
    command = [
        "etcd",
        f"--data-dir={TMP}/etcd",
        f"--initial-cluster=default={peer}",
        f"--listen-client-urls=http://{client}",
        f"--advertise-client-urls=http://{client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
    ]
    start_process("etcd", command, **AS_SERVER)
    require(becomes(lambda: responds(f"http://{client}/health")), "etcd starts")
    return client


class Member(Server):
    """A server that Patroni runs."""

    def __init__(self, name, etcd):
        super().__init__(name, HOST, free_port())
        self.api_port = free_port()
        api, address = f"{HOST}:{self.api_port}", f"{HOST}:{self.port}"
        synchronous = {documented(r"`(synchronous_\w+): true`"): True}
        settings = {
            "scope": "jobq",
            "name": name,
            "etcd3": {"host": etcd},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, "no-sync"],
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 2,
                    "retry_timeout": 9,
                    "postgresql": {"parameters": {"max_connections": 200}},
                    **synchronous,
                },
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.data),
                "pgpass": f"{self.data}.pgpass",
                "authentication": {
                    "superuser": {"username": "postgres", "password": PASSWORD},
                    "replication": {"username": "replicator", "password": PASSWORD},
                },
                "pg_hba": [
                    f"host {db} all {HOST}/32 scram-sha-256" for db in ("all", "replication")
                ],
                "use_pg_rewind": True,
                "basebackup": {"checkpoint": "fast"},
                "parameters": {"shared_preload_libraries": "jobq", "unix_socket_directories": ""},
            },
        }
        self.config = TMP / f"{name}.yml"
        self.config.write_text(json.dumps(settings))  # JSON is valid YAML

    def start(self):
        self.patroni = start_process(self.name, ["patroni", self.config], **AS_SERVER)

    def kill(self):
        self.patroni.kill()
        self.signal_all(signal.SIGKILL)

    def becomes(self, role):
        """Waits for a role that Patroni's REST API knows, such as "primary" or "synchronous"."""
        return becomes(lambda: responds(f"http://{HOST}:{self.api_port}/{role}"))


def start_haproxy(members):
    """Starts a proxy that follows the primary, and returns its port."""
    port = free_port()
    lines = [
        "listen primary",
        "mode tcp",
        f"bind {HOST}:{port}",
        "timeout connect 5s",
        "timeout client 30m",
        "timeout server 30m",
        "option httpchk OPTIONS /primary",
        "default-server inter 1s fall 1 rise 1 on-marked-down shutdown-sessions",
        *(f"server {m.name} {HOST}:{m.port} check port {m.api_port}" for m in members),
    ]
    (TMP / "haproxy.cfg").write_text("\n".join(lines) + "\n")
    start_process("haproxy", ["/usr/sbin/haproxy", "-db", "-f", TMP / "haproxy.cfg"])
    # Until its first health check, HAProxy also sends connections to the standby.
    log = TMP / "haproxy.log"
    require(becomes(lambda: "is DOWN" in log.read_text()), "HAProxy finds the primary")
    return port


def test(load):
    app.build("shards")
    etcd = start_etcd()
    db1, db2 = Member("db1", etcd), Member("db2", etcd)
    db1.start()
    require(db1.becomes("primary"), "db1 is the primary")
    db2.start()
    require(db2.becomes("synchronous"), "db2 is a synchronous standby")
    db1.sql("postgres", f"CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'")
    set_up_shard(db1, 0)
    proxy_port = start_haproxy([db1, db2])

    url = documented(r"^(postgresql://\S+,\S+)$")
    for member in db1, db2:
        url = url.replace(f"{member.name}:5432", f"{HOST}:{member.port}")
    load.start(
        lambda database: {0: url.replace("/shop", f"/{database}")},
        lambda database: {"PROXY_URL": f"postgresql://app@{HOST}:{proxy_port}/{database}"},
    )
    check_progress([db1], "at first")

    # Fail over in both directions, so that the primary is first and last in the URL.
    for old, new in (db1, db2), (db2, db1):
        with handlers_blocked(old):
            old.kill()
        require(new.becomes("primary"), f"Patroni promotes {new.name}")
        check_progress([new], "after its promotion")
        old.start()
        require(old.becomes("synchronous"), f"{old.name} returns as a synchronous standby")
        check_progress([new], "with its new standby")

    load.drain({0: db1})
    load.check_effects({0: db1}, data_servers=[db1])
    load.stop()


run_suite(test)
