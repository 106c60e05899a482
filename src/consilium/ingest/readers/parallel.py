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
        for resource_or_problem, validation in zip(batch, results, strict=True):
            if validation is None or not isinstance(resource_or_problem, Resource):
                yield resource_or_problem
            else:
                validation.resource = resource_or_problem
                yield replace(resource_or_problem, checked=validation)


def _batches(items: Iterable[Resource | Problem]) -> Iterator[list[Resource | Problem]]:
    batch: list[Resource | Problem] = []
    size = 0
    for resource_or_problem in items:
        batch.append(resource_or_problem)
        size += len(resource_or_problem.raw) if isinstance(resource_or_problem, Resource) else 1
        if size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _check_all(batch: Sequence[Resource | Problem]) -> list[ValidatedResource | None]:
    return [
        _checked(resource_or_problem) if isinstance(resource_or_problem, Resource) else None
        for resource_or_problem in batch
    ]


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
