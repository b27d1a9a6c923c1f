"""A Celery broker backed by jobq. Import this module to enable `jobq://` broker URLs."""

from kombu.transport import TRANSPORT_ALIASES

from . import _requests
from ._transaction import using
from ._transport import Transport

__all__ = ["Transport", "using"]

TRANSPORT_ALIASES["jobq"] = "jobq.celery:Transport"
_requests.connect_signals()
