"""Lets a child process load the worker's jobs, middleware and lifespan by importing them."""

import functools
import importlib
import os
import pickle
import pkgutil
import runpy
import sys
import types
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from ..._client.definition import Definition
from ..._job.middleware import JobMiddleware
from ..handler_registry import Definitions
from ..lifespan import Lifespan, is_application

# Prevents a child process from starting its own worker. The value is "all" during the child's
# imports, which also covers any subprocesses they start. Afterward it is the child's PID, because a
# thread started at import time may try to start a worker later.
NO_WORKER_ENV_VAR = "JOBQ_NO_WORKER"
CHILD_MAIN_MODULE = "__mp_main__"  # the child's name for __main__, as in multiprocessing


class ChildImports:
    """A picklable description of what a child process must import.

    The constructor raises ValueError if a job, middleware or lifespan cannot be imported by name.
    """

    def __init__(
        self,
        modules: Sequence[types.ModuleType],
        definitions: Definitions,
        around_job: Iterable[JobMiddleware],
        lifespan: Lifespan | None,
    ) -> None:
        # Hooks for command-line entry points, which the child calls around its imports.
        self.before_imports: Callable[[], None] | None = None
        self.after_imports: Callable[[], None] | None = None
        main = sys.modules["__main__"]
        self._main_name: str | None = getattr(main.__spec__, "name", None)
        self._main_path: str | None = getattr(main, "__file__", None)
        self._argv = sys.argv
        self._modules = [module.__name__ for module in modules]
        self._loaders = {
            key: pickle.dumps(definition.loader or _make_loader(definition, [*modules, main]))
            for key, definition in definitions.items()
        }
        self._around_job = [_pickle("middleware", middleware) for middleware in around_job]
        self.has_lifespan = lifespan is not None
        self._lifespan = _pickle(
            "lifespan", _ImportedByName(lifespan) if is_application(lifespan) else lifespan
        )

    def load(self) -> tuple[Definitions, Lifespan | None]:
        """Imports the application. Returns its jobs, wrapped in middleware, and its lifespan."""
        sys.argv = self._argv
        os.environ[NO_WORKER_ENV_VAR] = "all"
        try:
            self._import_main()
            if self.before_imports is not None:
                self.before_imports()
            for name in self._modules:
                importlib.import_module(name)
            around = [pickle.loads(middleware) for middleware in self._around_job]
            lifespan = pickle.loads(self._lifespan)
            if self.after_imports is not None:
                self.after_imports()
            definitions = {
                key: pickle.loads(loader)().with_middleware(around)
                for key, loader in self._loaders.items()
            }
            return definitions, lifespan
        finally:
            os.environ[NO_WORKER_ENV_VAR] = str(os.getpid())

    def _import_main(self) -> None:
        """Imports the main module, except a package's `__main__`, which often has no main guard."""
        if self._main_name is not None and self._main_name.split(".")[-1] != "__main__":
            values = runpy.run_module(self._main_name, run_name=CHILD_MAIN_MODULE, alter_sys=True)
        elif self._main_name is None and os.path.isfile(self._main_path or ""):
            values = runpy.run_path(self._main_path or "", run_name=CHILD_MAIN_MODULE)
        else:
            return
        sys.modules["__main__"] = sys.modules[CHILD_MAIN_MODULE] = main = types.ModuleType(
            CHILD_MAIN_MODULE
        )
        vars(main).update(values)


def check_not_in_child() -> None:
    """Raises RuntimeError in a handler process, to prevent spawning workers recursively."""
    if os.environ.get(NO_WORKER_ENV_VAR) in ("all", str(os.getpid())):
        raise RuntimeError(
            "cannot start a worker inside a handler process: guard the call with if __name__ =="
            ' "__main__"'
        )


def _make_loader(definition: Definition[Any], modules: list[types.ModuleType]) -> Callable[[], Any]:
    defining_module = sys.modules.get(getattr(definition.function, "__module__", ""))
    for module in filter(None, [defining_module, *modules]):
        for name, value in list(vars(module).items()):
            if value is definition:
                return functools.partial(_import_definition, module.__name__, name)
    raise ValueError(
        f'handler processes cannot import job "{definition.name}": define it at the top level of a'
        " module, and add that module to the worker's jobs"
    )


def _import_definition(module: str, name: str) -> Any:
    found = getattr(importlib.import_module(module), name, None)
    if not isinstance(found, Definition):
        raise ImportError(
            f'importing {module} does not define job "{name}": define it at the top level of the'
            ' module, outside the if __name__ == "__main__" block'
        )
    return found


class _ImportedByName:
    """Pickles an object as a reference to a global variable that holds it, like a function."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __repr__(self) -> str:
        return repr(self._value)

    def __reduce__(self) -> tuple[Callable[[str], Any], tuple[str]]:
        # Try the main module last, because it may have set the variable under its main guard.
        for module_name, module in sorted(sys.modules.items(), key=lambda m: m[0].startswith("__")):
            if type(module) is types.ModuleType:  # a subclass may load itself when it is read
                for name, value in vars(module).copy().items():
                    if value is self._value:
                        return pkgutil.resolve_name, (f"{module_name}:{name}",)
        raise pickle.PicklingError


def _pickle(kind: str, value: object) -> bytes:
    try:
        return pickle.dumps(value)
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        raise ValueError(
            f"handler processes cannot import the {kind} {value!r}: define it at the top level of"
            " a module"
        ) from error
