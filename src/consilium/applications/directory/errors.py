"""The errors that the directory's client and routes raise."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_LISTING: Final = Refusal(
    "directory.bad_listing",
    "The file is not a valid FHIR Bundle of directory resources.",
    "Correct the entry that the message names. The README of the directory application describes a listing.",
)
NOT_FOUND: Final = Refusal(
    "directory.not_found",
    "The directory has no such resource or resource type.",
    "Search again. A listing may have lapsed, or a clinician's licence may have ended.",
)

REFUSALS: Final = declared(BAD_LISTING, NOT_FOUND)
