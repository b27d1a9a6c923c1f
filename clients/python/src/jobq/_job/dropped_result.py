"""Builds the snapshots of jobs whose results were dropped."""

from typing import Any, ClassVar

from ..errors import ResultDropped, dropped_reason


class WithoutResult:
    """A mixin for a subclass of a dataclass, which turns its `result` field into an error.

    The field is removed, so that printing, comparing, copying and `dataclasses.asdict` still work.
    """

    __dataclass_fields__: ClassVar[dict[str, Any]]

    def __init_subclass__(cls) -> None:
        cls.__dataclass_fields__ = cls.__dataclass_fields__.copy()
        del cls.__dataclass_fields__["result"]

    def __init__(self, **fields: Any) -> None:
        vars(self).update({name: fields[name] for name in self.__dataclass_fields__})

    @property
    def result(self) -> Any:
        fields = vars(self)
        raise ResultDropped(fields.get("id") or fields["job_id"], fields["result_dropped"])

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={value!r}" for name, value in vars(self).items())
        return f"{type(self).__bases__[-1].__name__}({fields})"

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and vars(other) == vars(self)

    def __hash__(self) -> int:
        return hash(tuple(vars(self).values()))


def guard_result[T](snapshot: T, dropped_class: type[T]) -> T:
    """Returns the snapshot, or a copy of `dropped_class` if its result was dropped."""
    if (reason := dropped_reason(vars(snapshot)["result"])) is None:
        return snapshot
    return dropped_class(**{**vars(snapshot), "result_dropped": reason})
