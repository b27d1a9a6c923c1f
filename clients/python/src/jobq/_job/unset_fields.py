"""Keeps a Pydantic model's unset fields unset, although every field's value is stored.

A payload's unset fields are recorded in a header, so that every language reads the same payload. A
step or child job has no place for that, so each model in its result gets an extra member.
"""

import dataclasses
import json
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from .._db.json import as_stored

UNSET_KEY = "jobq_unset"


def _models(value: Any, plain: Any, path: str = "") -> Iterator[tuple[str, Any, dict[str, Any]]]:
    """Yields the path, model and JSON object of each model in a value whose JSON is `plain`."""
    members: Iterable[tuple[Any, Any]] = ()
    if getattr(type(value), "__pydantic_root_model__", False):
        yield from _models(value.root, plain, path)
    elif type(plain) is list and isinstance(value, Sequence):
        members = zip(range(len(plain)), value, strict=False)
    elif type(plain) is not dict:
        return
    elif isinstance(value, Mapping):  # only strings are the same as keys in JSON
        is_text = all(type(key) is str for key in value)
        members = value.items() if is_text else zip(plain, value.values(), strict=False)
    elif (is_model := hasattr(value, "__pydantic_fields_set__")) or dataclasses.is_dataclass(value):
        if is_model:
            yield path, value, plain
        members = [(key, getattr(value, name, None)) for name, key in _json_keys(value).items()]
    for key, item in members:
        if type(inner := plain[key] if type(plain) is list else plain.get(key)) in (dict, list):
            yield from _models(item, inner, f"{path}/{key}")


def _json_keys(value: Any) -> dict[str, str]:
    if (fields := getattr(type(value), "__pydantic_fields__", None)) is None:
        return {field.name: field.name for field in dataclasses.fields(value)}
    return {name: field.serialization_alias or name for name, field in fields.items()}


def _checksums(model: Any, plain: dict[str, Any], names: Iterable[str]) -> set[str]:
    """Labels each field with its stored value, so that a field that is edited counts as set."""
    keys = _json_keys(model)
    texts = {name: json.dumps(as_stored(plain.get(keys[name]))) for name in names}
    return {f"{name}:{zlib.crc32(text.encode()):x}" for name, text in texts.items()}


def to_header(payload: Any, text: str) -> dict[str, list[str]]:
    """Returns the paths of the payload's models, grouped by their unset fields."""
    header: dict[str, list[str]] = {}
    for path, model, plain in _models(payload, json.loads(text)):
        if unset := type(model).model_fields.keys() - model.model_fields_set:
            header.setdefault(" ".join(sorted(_checksums(model, plain, unset))), []).append(path)
    return header


def apply_header(payload: Any, stored: Any, header: dict[str, list[str]]) -> None:
    unset = {path: fields for fields, paths in header.items() for path in paths}
    for path, model, plain in _models(payload, stored):
        if path in unset:
            same = _checksums(model, plain, type(model).model_fields) & set(unset[path].split())
            model.model_fields_set.difference_update(label.split(":")[0] for label in same)


def add_marks(result: Any, stored: Any) -> None:
    for _, model, plain in list(_models(result, stored)):
        if unset := type(model).model_fields.keys() - model.model_fields_set:
            plain[UNSET_KEY] = sorted(unset)


def without_marks(stored: Any) -> Any:
    if type(stored) is dict:
        return {key: without_marks(item) for key, item in stored.items() if key != UNSET_KEY}
    return list(map(without_marks, stored)) if type(stored) is list else stored


def apply_marks(result: Any, stored: Any) -> None:
    for _, model, plain in _models(result, stored):
        model.model_fields_set.difference_update(plain.get(UNSET_KEY, ()))
