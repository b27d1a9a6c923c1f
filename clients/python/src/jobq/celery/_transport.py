"""The kombu transport, which holds the state shared by a connection's channels."""

import atexit
import contextlib
import functools
import logging
import os
import re
import select
import socket
import time
import urllib.parse
import uuid
from typing import TYPE_CHECKING, Any

import psycopg
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from psycopg.conninfo import make_conninfo

from .._db.connection import ConnectionLost
from .._db.queue_settings import QueueOptions
from ..errors import ServerError
from . import _options, _threads
from ._channel import CLOSE_TIMEOUT, Channel, TemporaryQueue
from ._session import Session

if TYPE_CHECKING:
    from ._receiver import AckWriter

log = logging.getLogger("jobq")

QUEUE_DEFAULTS: QueueOptions = {
    "max_attempts": 5,  # only requeued messages are retried
    "keep_dead": "30 days",  # every task that raises an exception is a dead job
    # Messages can be large, because each task in a chain embeds all of the remaining tasks.
    "max_payload_bytes": 128 * 1024 * 1024,
}
DELIVERY_TIME_SLICE = 0.01  # seconds to spend on deliveries before yielding to the event loop

_URL_PASSWORD_PATTERN = re.compile(r"^(\w+://[^:@/]*):([^@/]*)(?=@)")
_HAS_JOBQ_SQL = "SELECT to_regnamespace('jobq') IS NOT NULL"


class WakeupSocket:
    """Lets a thread wake an event loop, or another thread."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._signaled = False

    def fileno(self) -> int:
        return self._reader.fileno()

    def wake(self) -> None:
        if not self._signaled:
            self._signaled = True
            with contextlib.suppress(OSError):  # already closed
                self._writer.send(b"!")

    def reset(self) -> None:
        """Clears the wakeup. The caller must check for work afterward, to avoid a lost wakeup."""
        with contextlib.suppress(BlockingIOError):
            self._reader.recv(100)
        self._signaled = False

    def wait(self, seconds: float | None) -> None:
        poll = select.poll()
        poll.register(self._reader, select.POLLIN)
        poll.poll(None if seconds is None else seconds * 1000)

    def close(self) -> None:
        self._reader.close()
        self._writer.close()


def _conninfo(client: Any) -> str:
    """Builds the libpq connection string. The PG* environment variables provide defaults."""
    if match := _URL_PASSWORD_PATTERN.match(client.hostname or ""):
        # Move the password out of `hostname`, which holds the whole URL and is shown in logs and by
        # `inspect stats`.
        client.password = urllib.parse.unquote(match[2])
        client.hostname = match[1] + client.hostname[match.end() :]
    password = client.password or None
    if "://" in (client.hostname or ""):
        return make_conninfo(re.sub(r"^\w+:", "postgresql:", client.hostname), password=password)
    # The broker is configured without a URL, as with the broker_host setting.
    parts = {"host": client.hostname, "port": client.port, "user": client.userid}
    return make_conninfo(dbname=client.virtual_host.strip("/") or None, password=password, **parts)


def _switch_url(client: Any, url: str) -> None:
    """Fails over to another URL. kombu would parse it, and choke on any libpq options."""
    is_ours = url.startswith("jobq://")
    type(client).switch(client, "jobq://" if is_ours else url)
    if is_ours:
        client.hostname = url


class Transport(virtual.Transport):
    """The Celery broker transport for `jobq://` URLs.

    It accepts these `broker_transport_options`:

    - `queue_settings`: `jobq.create_queue` settings for new queues. The defaults are
      `max_attempts=5`, `keep_dead="30 days"` and payloads of up to 128 MB.
    - `low_priority_first`: whether priority 0 starts first, as with Redis. By default, higher
      numbers start first, as with RabbitMQ.

    Celery calls this class's methods. Applications only configure it.
    """

    Channel = Channel
    can_parse_url = True
    driver_type = "jobq"
    driver_name = "psycopg"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors = recoverable_connection_errors = (ConnectionLost,)
    channel_errors = (ChannelError, ServerError)

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        _options.check(client)
        client.switch = functools.partial(_switch_url, client)
        self.queue_settings = QUEUE_DEFAULTS | client.transport_options.get("queue_settings", {})
        self.low_priority_first: bool | None = client.transport_options.get("low_priority_first")
        self.url = _conninfo(client)
        self.session = Session(self.url)
        self.worker = f"{socket.gethostname()}-{os.getpid()}-{uuid.uuid4().hex[:4]}"
        self.temporary_queues: dict[str, TemporaryQueue] = {}  # declared through this transport
        self._warned: set[str] = set()
        self._results: AckWriter | None = None
        self._wakeup: WakeupSocket | None = None
        self._hub: Any = None

    @property
    def default_connection_params(self) -> dict[str, Any]:
        return {}

    def driver_version(self) -> str:
        return psycopg.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return re.sub(r"(?<=[?&]password=)[^&]*", mask, _URL_PASSWORD_PATTERN.sub(r"\1", uri or ""))

    def establish_connection(self) -> Any:
        if self.session.query(_HAS_JOBQ_SQL)[0][0] != "t":
            raise ChannelError(
                "the jobq extension is not installed in this database: run CREATE EXTENSION jobq,"
                " or check the database URL"
            )
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        """Closes the transport, waiting up to CLOSE_TIMEOUT to flush pending acknowledgements."""
        atexit.unregister(self.close_connection)
        super().close_connection(connection)
        if self._results is not None and self.has_threads:
            self._results.close([])
            self._results.thread.join(CLOSE_TIMEOUT)
            self._results.abandon()
        if not self.session.inherited_from_parent:
            self.session.close()
            if self._hub is not None:
                self._hub.remove(self.wakeup())
        if self._wakeup is not None:
            self._wakeup.close()
        self._results = self._wakeup = self._hub = None

    def warn_once(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("%s", text)

    # Resources shared by all consumers

    @property
    def has_threads(self) -> bool:
        """Whether our threads are running. False in a forked child, which must not clean up the
        parent's jobs and temporary queues.
        """
        return self._results is not None and self._results.thread.is_alive()

    def ensure_ack_writer(self) -> AckWriter:
        if self._results is None or not self.has_threads:
            from ._receiver import AckWriter  # lazy, so that producers don't load the worker

            self._results = AckWriter(self.url)
            if _threads.is_gevent_patched():
                atexit.register(self.close_connection, self)
        return self._results

    def wakeup(self) -> WakeupSocket:
        if self._wakeup is None:
            self._wakeup = WakeupSocket()
        return self._wakeup

    def _deliver_one(self) -> bool:
        """Delivers one message, trying the last channel first so remote control isn't starved."""
        return any(channel.deliver() for channel in reversed(self.channels))

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Delivers one message. Raises socket.timeout if none arrives within `timeout` seconds."""
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._deliver_one():
            remaining = None if deadline is None else deadline - time.monotonic()
            if remaining is not None and remaining <= 0:
                raise TimeoutError
            self.wakeup().wait(remaining)
            self.wakeup().reset()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        loop.add_reader(self.wakeup(), self._on_wakeup)

    def _on_wakeup(self) -> None:
        self.wakeup().reset()
        deadline = time.monotonic() + DELIVERY_TIME_SLICE
        while self._deliver_one():
            if time.monotonic() > deadline:
                self.wakeup().wake()
                break
