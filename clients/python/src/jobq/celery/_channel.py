"""The kombu channel, which declares queues, publishes messages and delivers them to consumers."""

import contextlib
import dataclasses
import functools
import logging
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, cast

from amqp.protocol import queue_declare_ok_t
from kombu import serialization
from kombu.exceptions import ChannelError, DecodeError
from kombu.transport import base, virtual
from kombu.utils.functional import maybe_list
from kombu.utils.uuid import uuid

from .. import _text
from .._client import guarded_enqueue
from .._client.enqueue import enqueue_statement
from .._db import drivers
from .._db.connection import Connection, ConnectionLost
from .._db.dequeue import MAX_QUEUE_NAMES
from .._db.queue_settings import QueueOptions, ensure_queue
from .._job.error_text import error_text
from .._job.outcomes import COMPLETED, RELEASE_UNHANDLED, Fail
from .._job.run import is_dead_letter
from ..errors import ServerError
from . import _bindings, _json_body, _messages
from ._bindings import Binding
from ._messages import Message
from ._requests import Delivery, node_name
from ._transaction import connection_for_task

if TYPE_CHECKING:
    from ._receiver import Receiver

log = logging.getLogger("jobq")

DEFAULT_PRIORITY = 1000  # jobq's default; lower numbers start first
DURABLE_LIFETIME = 86400.0  # seconds that an unused durable auto_delete queue is kept
CLOSE_TIMEOUT = 5.0  # seconds
# A dry run: claims no jobs, but fails with the same error as a real claim would.
_PROBE_SQL = (
    "SELECT jobq._dequeue_any($1, 1, NULL, NULL, NULL, NULL, NULL, '{0}', NULL, NULL, NULL,"
    " NULL, 1)"
)


@dataclasses.dataclass
class _Consumer:
    queue: str
    no_ack: bool
    callback: Callable[[Any], Any]


@dataclasses.dataclass
class TemporaryQueue:
    """A queue that is dropped when no longer in use, such as a worker's remote control queue."""

    durable: bool
    lifetime: float  # seconds
    message_ttl: float | None
    bindings: set[Binding] = dataclasses.field(default_factory=set)


@contextlib.contextmanager
def _suppress_sqlstates(*sqlstates: str) -> Iterator[None]:
    try:
        yield
    except ServerError as error:
        if error.sqlstate not in sqlstates:
            raise


def _decode_failure(error: BaseException) -> Fail:
    return Fail(error_text(error), retry=False)


class _ReceivedMessage(virtual.Message):
    """Records decoding errors, because Celery acknowledges a message that it cannot decode."""

    delivery: Delivery

    def decode(self) -> Any:
        try:
            return super().decode()
        except DecodeError as error:
            self.delivery.task_outcome = _decode_failure(error)
            raise


def _control_command(message: Message, exchange: str) -> Any:
    """Returns the remote control command in an outgoing message, or an empty dict."""
    is_control = exchange and exchange.endswith(".pidbox") and not exchange.startswith("reply.")
    if not is_control or message["headers"].get("compression"):
        return {}
    content_type, encoding = message["content-type"], message["content-encoding"]
    return serialization.loads(message["body"], content_type, encoding, accept={content_type})


class Channel(virtual.Channel):
    """A jobq channel. Exchange types and message encoding are inherited from kombu."""

    max_priority = 255

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._receiver: Receiver | None = None
        self._consumers_by_tag: dict[str, _Consumer] = {}
        self._consumers_by_queue: dict[str, _Consumer] = {}
        self._consumed_queues: set[str] = set()  # all queues that have had a consumer
        self._prefetch_count = 0

    def _run[T](self, plan: drivers.QueryPlan[T], db: object = None) -> T:
        return cast(T, drivers.run_plan(db or self.connection.session, plan))

    def _query_value(self, sql: str, *values: str | None) -> str | None:
        rows = self.connection.session.query(sql, *values)
        return rows[0][0] if rows else None

    # Queues and bindings

    def prepare_queue_arguments(self, arguments: Any, **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        """Creates the queue if needed. Raises ChannelError if it can't be created or accessed."""
        queue = queue or f"amq.gen-{uuid()}"
        settings = self.connection.queue_settings
        if not passive and (temporary := self._register_temporary(queue, **options)):
            lifetime = max(temporary.lifetime, DURABLE_LIFETIME * temporary.durable)
            # Do this before binding: a new role can't enqueue until it has created a queue.
            self._create_if_missing(_bindings.BINDINGS_QUEUE, _bindings.QUEUE_SETTINGS)
            self._bind(Binding(queue, life=lifetime))
            settings = _bindings.temporary_settings(settings)
        if not passive:
            self._create_if_missing(queue, settings)
        ready = self._query_value("SELECT ready FROM jobq.queues WHERE queue = $1", queue)
        if ready is None:
            hint = (
                ""
                if passive
                else ": have an administrator run jobq.create_queue() and jobq.grant_queue()"
            )
            text = (
                f'NOT_FOUND - queue "{queue}" does not exist, or this role has no privileges on'
                f" it{hint}"
            )
            raise ChannelError(text, (50, 10), "Channel.queue_declare", "404")
        return queue_declare_ok_t(queue, int(ready), 0)

    def _create_if_missing(self, queue: str, settings: QueueOptions) -> None:
        if self._query_value("SELECT jobq._can_create_queue($1)", queue) == "t":
            self._run(ensure_queue(queue, **settings))

    def _register_temporary(self, queue: str, **options: Any) -> TemporaryQueue | None:
        arguments = options.get("arguments") or {}
        expires, ttl = arguments.get("x-expires"), arguments.get("x-message-ttl")
        if not (expires or options.get("auto_delete") or options.get("exclusive")):
            return None
        lifetime = max((expires or 0) / 1000, _bindings.MIN_LIFETIME)
        new = TemporaryQueue(bool(options.get("durable")), lifetime, ttl / 1000 if ttl else None)
        return cast(TemporaryQueue, self.connection.temporary_queues.setdefault(queue, new))

    def _bind(self, binding: Binding) -> None:
        temporary = self.connection.temporary_queues.get(binding.queue)
        if temporary is None:
            # Ignore permission errors. An enqueue-only role can rely on the workers' bindings.
            with _suppress_sqlstates("42501"):
                self._run(_bindings.store(binding))
            return
        try:
            self._run(_bindings.store(binding))
        except ServerError as error:
            if error.sqlstate != "42501":
                raise
            raise ChannelError(
                f'cannot set up temporary queue "{binding.queue}": the role must be allowed to'
                f' create queues and to use queue "{_bindings.BINDINGS_QUEUE}". To run a worker'
                " without temporary queues, set worker_enable_remote_control = False. Server error:"
                f" {error}"
            ) from error
        temporary.bindings.add(binding)

    def _make_binding(self, queue: str, exchange: str | None, routing_key: str | None) -> Binding:
        exchange = exchange or "amq.direct"
        binding = Binding(queue, exchange, routing_key or "", self.typeof(exchange).type)
        temporary = self.connection.temporary_queues.get(queue)
        if temporary is None:
            return binding
        return dataclasses.replace(
            binding, life=temporary.lifetime, message_ttl=temporary.message_ttl
        )

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any
    ) -> None:
        self._bind(self._make_binding(queue, exchange, routing_key))

    def queue_unbind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any
    ) -> None:
        binding = self._make_binding(queue, exchange, routing_key)
        if queue in self.connection.temporary_queues:
            self.connection.temporary_queues[queue].bindings.discard(binding)
        self._run(_bindings.remove([binding]))

    def get_table(self, exchange: str) -> list[tuple[str, str | None, str]]:
        return [
            self._table_row(binding) for binding in self._run(_bindings.list_for_exchange(exchange))
        ]

    def _table_row(self, binding: Binding) -> Any:
        exchange_type = self.exchange_types[binding.type]
        return exchange_type.prepare_bind(
            binding.queue, binding.exchange, binding.routing_key, None
        )

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any
    ) -> None:
        """Drops the queue if it is temporary.

        A permanent queue is only purged, to preserve its settings and grants.
        """
        if if_empty and self.queue_declare(queue, passive=True).message_count:
            return
        temporary = self.connection.temporary_queues.pop(queue, None)
        with _suppress_sqlstates("42704"):
            if temporary is None:
                self.queue_purge(queue)
            else:
                self._run(_bindings.drop_temporary(queue))
                self._run(_bindings.remove(temporary.bindings))

    def queue_purge(self, queue: str, **options: Any) -> int:
        return int(self._query_value("SELECT jobq.purge_queue($1)", queue) or 0)

    def _renew(self, transport: Any, connection: Connection) -> None:
        """Renews the temporary queues that have a consumer. Runs in the receiver thread."""
        used = filter(None, map(transport.temporary_queues.get, list(self._consumers_by_queue)))
        if bindings := [binding for temporary in used for binding in list(temporary.bindings)]:
            self._run(_bindings.renew(bindings, transport.queue_settings), connection)

    # Publishing

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        command = _control_command(message, exchange)
        if command.get("method") == "revoke" and not command.get("destination"):
            # Workers forget revoked tasks when they restart, so also cancel the delayed jobs in the
            # database.
            self._run(_messages.revoke(maybe_list(command["arguments"]["task_id"]) or []))
        self._publish(message, exchange, routing_key)
        if "reply_to" in command:
            self.connection.session.disconnect()  # see after_reply_message_received

    def after_reply_message_received(self, queue: str) -> None:
        """Drops the reply queue of a remote control command, and disconnects until the next use.

        Monitors such as Flower send many commands in parallel, and kombu's pools would keep a
        connection open for each of them.
        """
        super().after_reply_message_received(queue)
        self.connection.session.disconnect()

    def _publish(self, message: Message, exchange: str, routing_key: str) -> None:
        properties = message["properties"]
        is_task = "task" in message["headers"]
        if not (is_task and _json_body.encode(message)):
            message["body"], encoding = self.encode_body(message["body"], self.body_encoding)
            properties["body_encoding"] = encoding
        properties["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        targets = self._route(exchange, routing_key) if exchange else [Binding(routing_key)]
        if is_task and not targets and self.typeof(exchange).type != "fanout":
            raise ChannelError(
                f'no queue is bound to the exchange "{exchange}" for the routing key'
                f' "{routing_key}", so the task would be lost'
            )
        priority = self._job_priority(properties.get("priority"))
        for target in targets:
            if is_task and target.life is None:
                transport = self.connection
                db = connection_for_task(transport.session)
                settings = transport.queue_settings
                plan = _messages.enqueue_task(target.queue, settings, message, priority)
                if db is transport.session:
                    self._run(plan)
                else:
                    guarded_enqueue.run_plan(db, plan)
            else:
                self._put_if_queue_exists(target, message, priority)

    def _job_priority(self, celery_priority: Any) -> int:
        """Maps a Celery priority to a jobq priority.

        Redis and RabbitMQ order priorities in opposite directions, so we warn if the user hasn't
        chosen one.
        """
        priority: int = max(0, min(int(celery_priority or 0), self.max_priority))
        low_first = self.connection.low_priority_first
        if priority and low_first is None:
            self.connection.warn_once(
                "tasks with higher priority numbers run first, as with RabbitMQ. In"
                " broker_transport_options, set low_priority_first to True for Redis-style"
                " ordering, or to False to silence this warning"
            )
        return DEFAULT_PRIORITY + (priority if low_first else -priority)

    def _route(self, exchange: str, routing_key: str) -> list[Binding]:
        """Returns one matching binding per destination queue."""
        found = {}
        for binding in self._run(_bindings.list_for_exchange(exchange)):
            exchange_type = self.exchange_types[binding.type]
            if exchange_type.lookup([self._table_row(binding)], exchange, routing_key or "", None):
                found[binding.queue] = binding
        return list(found.values())

    def _put_if_queue_exists(self, target: Binding, message: Message, priority: int) -> None:
        """Enqueues a reply, event or broadcast, silently dropping it if the queue is gone."""
        ttl = target.message_ttl and f"{target.message_ttl} s"
        options = {"name": message["headers"].get("task"), "priority": priority, "expires_in": ttl}
        sql, values = enqueue_statement(target.queue, _messages.to_payload(message), options)
        with _suppress_sqlstates("42704"):
            drivers.run_query(self.connection.session, sql, values, len)

    # Consuming

    def _ensure_receiver(self) -> Receiver:
        if self._receiver is None:
            from ._receiver import Receiver  # lazy, so that producers don't load the worker

            transport = self.connection
            renew = functools.partial(self._renew, transport)
            results, wake = transport.ensure_ack_writer(), transport.wakeup().wake
            worker = node_name() or transport.worker
            self._receiver = Receiver(transport.url, worker, results, wake, renew)
        return self._receiver

    def _consumers_changed(self) -> None:
        self._consumers_by_queue = {
            consumer.queue: consumer for consumer in self._consumers_by_tag.values()
        }
        if self._consumers_by_queue or self._receiver is not None:
            self._ensure_receiver().consume(self._consumers_by_queue, self._prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **options: Any
    ) -> None:
        """Registers a consumer. Raises ServerError if the role can't consume from the queue."""
        if queue.endswith("*"):
            raise ChannelError(
                f'invalid queue name "{queue}": jobq treats a trailing * as a wildcard'
            )
        if len(self._consumers_by_queue.keys() | {queue}) > MAX_QUEUE_NAMES:
            raise ChannelError(
                f"a worker can name at most {MAX_QUEUE_NAMES} queues: divide them among several"
                " workers"
            )
        self._query_value(_PROBE_SQL, _text.array_literal([queue]))
        self._consumers_by_tag[consumer_tag] = _Consumer(queue, no_ack, callback)
        self._consumed_queues.add(queue)
        self._consumers_changed()

    def basic_cancel(self, consumer_tag: str) -> None:
        if self._consumers_by_tag.pop(consumer_tag, None):
            self._consumers_changed()

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, *_: Any, **__: Any
    ) -> None:
        self._prefetch_count = prefetch_count
        self._consumers_changed()

    def deliver(self) -> bool:
        """Delivers the next message to its consumer. Returns False if no message is available."""
        delivered = self._receiver and self._receiver.take()
        if not delivered:
            return False
        consumer = self._consumers_by_queue.get(delivered[1].queue)
        if consumer is None:  # a signal handler just cancelled the consumer
            self.basic_reject(delivered[0], requeue=True)
        elif (message := self._build_message(*delivered, consumer.no_ack)) is not None:
            consumer.callback(message)
        return True

    def basic_get(self, queue: str, no_ack: bool = False, **options: Any) -> Any:
        delivered = self._ensure_receiver().get(self.connection.session, queue)
        return delivered and self._build_message(*delivered, no_ack)

    def _build_message(self, tag: str, delivery: Delivery, no_ack: bool) -> Any:
        """Builds a job's kombu message, or returns None if the job must not be delivered.

        A job with an invalid payload fails permanently. A dead-letter job is released, because it
        carries the failed task's message, and delivering it would run that task again.
        """
        if is_dead_letter(delivery):
            self._ensure_receiver().settle(tag, lambda run: RELEASE_UNHANDLED)
            return None
        try:
            raw = _messages.from_payload(delivery.payload)
            raw["properties"]["delivery_tag"] = tag
            raw["properties"]["delivery_info"]["redelivered"] = delivery.attempt > 1
            message = _ReceivedMessage(raw, channel=self)
        except Exception as error:
            failure = Fail(f"The payload is not a valid Celery message: {error!r}", retry=False)
            self._ensure_receiver().settle(tag, lambda _: failure)
            return None
        message.delivery = delivery
        if message.errors:  # decompression failed
            delivery.task_outcome = _decode_failure(message.errors[0][1])
        if delivery.name == _messages.REVOKED_JOB_NAME:
            delivery.revoke()
            delivery.task_outcome = COMPLETED
        if no_ack:
            self.basic_ack(tag)
        return message

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple:
            raise NotImplementedError(
                "jobq does not support acknowledging multiple messages at once"
            )
        if self._receiver is not None:
            self._receiver.settle(delivery_tag, Delivery.ack_outcome)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if self._receiver is not None:
            self._receiver.settle(delivery_tag, lambda delivery: delivery.reject_outcome(requeue))

    def basic_recover(self, requeue: bool = False) -> None:
        if self._receiver is not None:
            self._receiver.settle_all(Delivery.abandon_outcome)

    def close(self) -> None:
        """Requeues unacknowledged messages, and drops our non-durable temporary queues."""
        receiver, self._receiver = self._receiver, None
        self._consumers_by_tag, self._consumers_by_queue = {}, {}
        if receiver is not None and self.connection.has_threads:
            receiver.close(CLOSE_TIMEOUT)
            # If this fails, the queues are dropped when their bindings expire.
            with contextlib.suppress(ConnectionLost, ServerError):
                for queue in self._consumed_queues & self.connection.temporary_queues.keys():
                    if not self.connection.temporary_queues[queue].durable:
                        self.queue_delete(queue)
        super().close()
