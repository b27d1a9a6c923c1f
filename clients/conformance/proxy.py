"""A TCP proxy that injects network faults between a worker and the server."""

import re
import socket
import struct
import threading
import time

CANCEL, SSL, GSS = 80877102, 80877103, 80877104

# The fields of the ErrorResponse that pg_terminate_backend() and a fast shutdown cause
TERMINATED = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection due to administrator command\0\0"


class Messages:
    """Splits a PostgreSQL protocol stream into (type, whole message) pairs.

    A client's startup messages have no type byte, so their type is None.
    """

    def __init__(self, typed):
        self.typed, self.bytes = typed, b""

    def feed(self, data):
        self.bytes += data
        head = 1 if self.typed else 0
        while len(self.bytes) >= head + 4:
            length = struct.unpack_from("!i", self.bytes, head)[0] + head
            if len(self.bytes) < length:
                return
            message, self.bytes = self.bytes[:length], self.bytes[length:]
            kind = message[:1] if self.typed else None
            if not self.typed and struct.unpack_from("!i", message, 4)[0] not in (SSL, GSS):
                self.typed, head = True, 1
            yield kind, message


class Link:
    """One proxied connection between the worker and the server."""

    def __init__(self, proxy, client):
        self.proxy, self.client = proxy, client
        self.server = socket.create_connection(("127.0.0.1", proxy.target))
        self.purpose = None  # `claims` or `results`, inferred from the statements
        self.prepared = {}  # SQL of the client's prepared statements, by name
        self.statement = b""  # SQL of the current statement
        self.losing = False  # whether to drop the next response
        self.stalled = threading.Event()
        self.plain = 0  # outstanding one-byte responses to SSL or GSS requests
        for sock in (self.client, self.server):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=self.carry, args=(self.requests,), daemon=True).start()
        threading.Thread(target=self.carry, args=(self.answers,), daemon=True).start()

    def carry(self, direction):
        try:
            direction()
        except OSError:
            pass
        self.close()

    def receive(self, sock):
        data = sock.recv(65536)
        while self.stalled.is_set() and not self.proxy.closed:
            time.sleep(0.1)
        return data

    def requests(self):
        messages = Messages(typed=False)
        while data := self.receive(self.client):
            for kind, message in messages.feed(data):
                self.look_at(kind, message)
            self.server.sendall(data)

    def look_at(self, kind, message):
        if kind is None and len(message) == 8:
            self.plain += 1
        if kind is None and struct.unpack_from("!i", message, 4)[0] == CANCEL:
            self.proxy.cancels += 1
        first, _, rest = message[5:].partition(b"\0")
        if kind == b"P":
            self.prepared[first] = rest.lower()
        if kind in (b"B", b"Q"):
            name = rest.partition(b"\0")[0]
            self.statement = first.lower() if kind == b"Q" else self.prepared.get(name, b"")
            if b"_write_many" in self.statement:  # let scenarios match the calls that it makes
                calls = set(re.findall(rb'\["(log|_step)",', message))
                self.statement += b"".join(b"/* jobq.%s() */" % call for call in calls)
            if b"dequeue" in self.statement or b"jobq._wait(" in self.statement:
                self.purpose = "claims"
            elif re.search(b"complete_many|fail_many|_write_many", self.statement):
                self.purpose = "results"
        if kind in (b"E", b"Q"):
            self.proxy.statements.append(self.statement)
            self.losing |= self.proxy.is_to_lose(self.statement)

    def answers(self):
        messages = Messages(typed=True)
        while data := self.receive(self.server):
            if self.plain:
                self.client.sendall(data[:1])
                self.plain, data = self.plain - 1, data[1:]
            if self.proxy.withheld and self.proxy.withheld in self.statement + data:
                self.proxy.delivering.wait()
            # Read this first. Once the client has the data, its next statement can change it.
            losing = self.losing
            if not losing:
                self.client.sendall(data)
            # Disconnect only at ReadyForQuery, when the transaction has finished.
            for kind, _ in messages.feed(data):
                if kind == b"Z" and losing:
                    if error := self.proxy.error:
                        self.client.sendall(b"E" + struct.pack("!i", len(error) + 4) + error)
                    self.proxy.has_lost()
                    return

    def close(self):
        for sock in (self.client, self.server):
            try:
                sock.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
        self.proxy.forget(self)


class Proxy:
    link_class = Link

    def __init__(self, target):
        self.target = target
        self.links = set()
        self.changed = threading.Condition()
        self.text = None  # drop the response to the next statement that contains this
        self.error = None  # the fields of an ErrorResponse to send in its place
        self.lost = False
        self.withheld = None  # responses selected by this text wait for `delivering`
        self.statements = []  # every statement that the worker has executed
        self.delivering = threading.Event()
        self.cancels = 0  # number of cancel requests forwarded
        self.closed = False
        self.to_hold = 0  # how many more new connections get no response
        self.held = []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            if self.to_hold > 0:
                self.to_hold -= 1
                self.held.append(client)
                continue
            try:
                link = self.link_class(self, client)
            except OSError:
                client.close()  # The server is down.
                continue
            with self.changed:
                self.links.add(link)

    def forget(self, link):
        with self.changed:
            self.links.discard(link)

    def find(self, purpose, seconds):
        """Returns the connections used for this purpose, waiting up to `seconds` for the first."""
        end = time.monotonic() + seconds
        while True:
            with self.changed:
                found = [link for link in self.links if purpose in ("all", link.purpose)]
            if found or time.monotonic() > end:
                return found
            time.sleep(0.01)

    def cut(self, purpose, seconds):
        """Closes the connections used for this purpose. Returns whether there were any."""
        found = self.find(purpose, seconds)
        for link in found:
            link.close()
        return found != []

    def stall(self, purpose, seconds):
        """Stops forwarding on the matching connections. Returns whether there were any."""
        found = self.find(purpose, seconds)
        for link in found:
            link.stalled.set()
        return found != []

    def lose(self, text, error=None):
        with self.changed:
            self.text, self.error, self.lost = text.lower().encode(), error, False

    def is_to_lose(self, statement):
        with self.changed:
            if self.text is None or self.text not in statement:
                return False
            self.text = None
            return True

    def has_lost(self):
        with self.changed:
            self.lost = True
            self.changed.notify_all()

    def wait_lost(self, seconds):
        with self.changed:
            return self.changed.wait_for(lambda: self.lost, seconds)

    def close(self):
        if self.closed:
            return
        self.closed = True
        self.delivering.set()
        # close() alone would leave accept() blocked, on a descriptor that another proxy may reuse.
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        with self.changed:
            links = list(self.links)
        for link in links:
            link.close()
