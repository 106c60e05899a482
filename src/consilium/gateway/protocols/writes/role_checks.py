"""Check a planned write against the sensitivity categories that the writer's roles allow."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from consilium.appkit.policy.access import Access
from consilium.appkit.policy.operations import OperationClass
from consilium.client.content_ids import content_ids_in
from consilium.contracts.kernel.classes import CLASSES, GENERAL
from consilium.formats.dicom.layout import batches_of
from consilium.gateway.protocols.writes.steps import Step
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.letters import has_author_choice
from consilium.ingest.classification.table import Table
from consilium.ingest.validation.reserved_records import is_reserved
from consilium.ledger.errors import Refused


def require_categories(access: Access, steps: Sequence[Step], table: Table) -> None:
    """Check both the new and the replaced version of each resource. This is CPU-heavy.

    Moving a resource out of a sensitive category, or overruling the screen of letters, also needs the action `release`.

    Raises:
        Refused: `policy.denied`.
    """
    for step in steps:
        previous = None if step.before is None or not step.before.entry.record else step.before.entry
        old_categories: frozenset[int] = frozenset()
        if previous is not None:
            is_queued = step.before is not None and step.before.accepted is not None
            old_categories = previous.categories or (
                _categories_of(previous.resource, table) if is_queued else frozenset(CLASSES)
            )
        if step.deletes:
            access.require(OperationClass.DELETE, step.kind, old_categories)
        elif step.record:
            new_categories = _categories_of(step.value, table)
            access.require(OperationClass.WRITE, step.kind, old_categories | new_categories)
            if new_categories == {GENERAL} and old_categories - {GENERAL}:
                access.require(OperationClass.RELEASE, step.kind, old_categories)
            if has_author_choice(step.value):
                suggested_categories = _categories_of({**step.value, "meta": {}}, table)
                if removed_categories := suggested_categories - new_categories - {GENERAL}:
                    access.require(OperationClass.RELEASE, step.kind, removed_categories)


def require_no_decision(steps: Sequence[Step]) -> None:
    """Raise Refused `policy.denied` if a write replaces or deletes a prescriber's medication decision or review."""
    for step in steps:
        if (step.deletes or step.record) and step.before and is_reserved(step.before.entry.resource):
            raise Refused(
                "policy.denied", "only a prescriber can replace a medication decision, by making another"
            )


def require_own_content(steps: Sequence[Step]) -> None:
    """Raise Refused `gateway.bad_request` if a resource names content that its previous version does not name.

    Its readers could otherwise open another record's file, and its erasure would destroy that file.
    """
    for step in steps:
        if step.record and not step.request.has_new_content and (content_ids := content_ids_in(step.raw)):
            previous = step.before.entry if step.before and not step.before.entry.deleted else None
            if previous is None or not set(content_ids) <= set(content_ids_in(previous.original)):
                detail = (
                    f"{step.kind}: it names content that is not its own; read it again, or upload the file"
                )
                raise Refused("gateway.bad_request", detail)


def require_same_images(steps: Sequence[Step]) -> None:
    """Raise Refused `policy.denied` if a write changes which images a stored study has."""
    for step in steps:
        previous = step.before.entry if step.record and step.before else None
        batches = batches_of(previous.resource) if previous and previous.type == "ImagingStudy" else ()
        if batches and batches != batches_of(step.value):
            raise Refused(
                "policy.denied",
                "an update must keep the extensions that name a study's images; to remove images, delete the study",
            )


def _categories_of(resource: Mapping[str, Any], table: Table) -> frozenset[int]:
    (classification,) = classify([SourcedResource(None, resource)], table)
    return frozenset(classification.classes)
