"""Warn if the institution wants scanned letters read, but this machine cannot read them."""

from __future__ import annotations

from consilium.cli.doctor.examined import ExaminedNode
from consilium.ingest.classification.scans import require_tesseract
from consilium.ledger.errors import Refused


def warnings(node: ExaminedNode) -> list[str]:
    """Return what is missing, and how to install it."""
    try:
        intake = node.config.intake
    except Refused, OSError:  # A finding already reports a configuration that cannot be read.
        return []
    if not intake.scan_languages:
        return []
    if not intake.screen_letters:
        return ["Scans stay restricted, because intake.scan_languages needs intake.screen_letters."]
    try:
        require_tesseract(intake.scan_languages)
    except Refused as refusal:
        packages = " ".join(f"tesseract-ocr-{language}" for language in intake.scan_languages)
        return [
            f"Scans stay restricted, because {refusal.detail}. On Debian, run `apt-get install tesseract-ocr "
            f"{packages}`. Install Consilium with the extra `imaging`."
        ]
    return []
