"""The hook that reviews a published panel."""

from __future__ import annotations

from collections.abc import Callable

from consilium.appkit import hooks


@hooks.DOCUMENT_REVIEWER.implement
def document_reviewer(name: str) -> Callable[[bytes], hooks.ReviewedDocument] | None:
    """Return the reviewer for the document `genomes.panel`."""
    return _review if name == "genomes.panel" else None


def _review(raw: bytes) -> hooks.ReviewedDocument:
    from consilium.applications.genomes.formats import panels

    return hooks.ReviewedDocument(raw, panels.describe(panels.decode_document(raw, refuses_doubts=True)))
