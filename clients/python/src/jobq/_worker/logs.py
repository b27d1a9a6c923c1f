"""The default logging of `python -m jobq` and its child processes."""

import logging


def configure_default_logging() -> None:
    """Prints the worker's messages unless the application, already imported, handles them.

    The root logger is left alone, because a handler there would turn the application's
    `basicConfig` into a no-op and duplicate the output of its own loggers.
    """
    log = logging.getLogger("jobq")
    log.disabled = False  # dictConfig disables it merely because jobq was imported first
    if log.hasHandlers():
        return
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
    handler.addFilter(lambda record: not logging.getLogger().handlers)  # yields to a later setup
    log.addHandler(handler)
    if log.level == logging.NOTSET:
        log.setLevel(logging.INFO)
