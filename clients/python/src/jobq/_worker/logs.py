"""Default logging configuration for `python -m jobq` and its child processes."""

import logging


def configure_default_logging() -> None:
    """Logs to stderr unless the application has set up logging. Call after importing the app.

    The root logger is left alone, because a handler there would turn the application's
    `basicConfig` into a no-op and duplicate the output of its own loggers.
    """
    log = logging.getLogger("jobq")
    log.disabled = False  # dictConfig disables existing loggers by default
    if log.hasHandlers():
        return
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
    # Go quiet if the application configures the root logger later.
    handler.addFilter(lambda record: not logging.getLogger().handlers)
    log.addHandler(handler)
    if log.level == logging.NOTSET:
        log.setLevel(logging.INFO)
