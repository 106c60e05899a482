"""Validate the resources of a large document in worker processes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import ValidatedResource, check
from consilium.ingest.validation.problems import Problem
from consilium.ledger.errors import Refused
from consilium.runtime.workers import Workers

BATCH_BYTES: Final = 256 * 1024


def validated(items: Iterable[Resource | Problem], workers: Workers) -> Iterator[Resource | Problem]:
    """Yield the items in order, with the result of `check` attached to each resource that it does not reject."""
    for batch, results in workers.map(_check_all, _batches(items)):
        for item, validation in zip(batch, results, strict=True):
            if validation is None or not isinstance(item, Resource):
                yield item
            else:
                validation.resource = item
                yield replace(item, checked=validation)


def _batches(items: Iterable[Resource | Problem]) -> Iterator[list[Resource | Problem]]:
    batch: list[Resource | Problem] = []
    size = 0
    for item in items:
        batch.append(item)
        size += len(item.raw) if isinstance(item, Resource) else 1
        if size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _check_all(batch: Sequence[Resource | Problem]) -> list[ValidatedResource | None]:
    return [_checked(item) if isinstance(item, Resource) else None for item in batch]


def _checked(resource: Resource) -> ValidatedResource | None:
    """Validate a resource, and omit from the result what the parent process already has or does not need."""
    try:
        validation = check(resource)
    except Refused:
        return None  # The parent repeats the check, and raises the error in its place.
    validation.resource = _OMITTED
    if validation.kind != "Patient":
        validation.value = {}
    return validation


_OMITTED: Final = Resource(b"", "")
