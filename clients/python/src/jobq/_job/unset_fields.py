"""Keeps a Pydantic model's unset fields unset, although every field's value is stored.

A payload's unset fields are recorded in a header, so that every language reads the same payload. A
step or child job has no place for that, so each model in its result gets an extra member.
"""

import dataclasses
import functools
import json
import zlib
from collections.abc import Mapping, Sequence
from typing import Any

from .._db.json import as_stored

UNSET_KEY = "jobq_unset"

_CONTAINERS = (dict, list)

type _Models = list[tuple[str, Any, dict[str, Any]]]


def _models(value: Any, plain: Any) -> _Models:
    """Returns the path, model and JSON object of each model in a value whose JSON is `plain`."""
    found: _Models = []
    _collect(value, plain, "", found)
    return found


def _collect(value: Any, plain: Any, path: str, found: _Models) -> None:
    kind, keys = _layout(value.__class__)
    if kind == "root":
        _collect(value.root, plain, path, found)
    elif type(plain) is list:
        if kind == "sequence":
            for n, (item, inner) in enumerate(zip(value, plain, strict=False)):
                if type(inner) in _CONTAINERS:
                    _collect(item, inner, f"{path}/{n}", found)
    elif type(plain) is not dict:
        return
    elif kind == "mapping":  # only strings are the same as keys in JSON
        is_text = all(type(key) is str for key in value)
        members = value.items() if is_text else zip(plain, value.values(), strict=False)
        for key, item in members:
            if type(inner := plain.get(key)) in _CONTAINERS:
                _collect(item, inner, f"{path}/{key}", found)
    else:
        if kind == "model":
            found.append((path, value, plain))
        for name, key in keys.items():
            if type(inner := plain.get(key)) in _CONTAINERS:
                _collect(getattr(value, name, None), inner, f"{path}/{key}", found)


@functools.lru_cache(1000)
def _layout(cls: Any) -> tuple[str, dict[str, str]]:
    """Returns what kind of class this is, and the JSON key for each of its fields."""
    if getattr(cls, "__pydantic_root_model__", False):
        return "root", {}
    if issubclass(cls, Mapping):
        return "mapping", {}
    kind = "model" if hasattr(cls, "__pydantic_fields_set__") else "other"
    if (fields := getattr(cls, "__pydantic_fields__", None)) is not None:
        return kind, {name: field.serialization_alias or name for name, field in fields.items()}
    if dataclasses.is_dataclass(cls):
        return kind, {field.name: field.name for field in dataclasses.fields(cls)}
    return "sequence" if issubclass(cls, Sequence) else kind, {}


def _json_keys(model: Any) -> dict[str, str]:
    return _layout(model.__class__)[1]


def _label(name: str, stored: Any) -> str:
    """Labels a field with its stored value, so that a field that is edited counts as set."""
    text = "null" if stored is None else json.dumps(as_stored(stored))
    return f"{name}:{zlib.crc32(text.encode()):x}"


def to_header(payload: Any, text: str) -> dict[str, list[str]]:
    """Returns the paths of the payload's models, grouped by their unset fields."""
    header: dict[str, list[str]] = {}
    for path, model, plain in _models(payload, json.loads(text)):
        keys = _json_keys(model)
        if unset := keys.keys() - model.model_fields_set:
            labels = sorted([_label(name, plain.get(keys[name])) for name in unset])
            header.setdefault(" ".join(labels), []).append(path)
    return header


def apply_header(payload: Any, stored: Any, header: dict[str, list[str]]) -> None:
    unset = {path: labels for labels, paths in header.items() for path in paths}
    for path, model, plain in _models(payload, stored):
        keys = _json_keys(model)
        for label in unset.get(path, "").split():
            name = label.partition(":")[0]
            if name in keys and label == _label(name, plain.get(keys[name])):
                model.model_fields_set.discard(name)


def add_marks(result: Any, stored: Any) -> None:
    for _, model, plain in _models(result, stored):
        if unset := _json_keys(model).keys() - model.model_fields_set:
            plain[UNSET_KEY] = sorted(unset)


def without_marks(stored: Any) -> Any:
    if type(stored) is dict:
        return {key: without_marks(item) for key, item in stored.items() if key != UNSET_KEY}
    return list(map(without_marks, stored)) if type(stored) is list else stored


def apply_marks(result: Any, stored: Any) -> None:
    for _, model, plain in _models(result, stored):
        model.model_fields_set.difference_update(plain.get(UNSET_KEY, ()))
