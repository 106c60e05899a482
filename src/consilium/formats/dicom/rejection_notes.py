"""Read an archive's note that some of its images must no longer be used (IHE IOCM; DICOM PS3.16, CID 7010)."""

from __future__ import annotations

from typing import Final

from consilium.formats.dicom.attributes import SOP_CLASS, Attributes, items_of, text_of

KEY_OBJECT_SELECTION: Final = "1.2.840.10008.5.1.4.1.1.88.59"
_REJECTIONS: Final = ("113001", "113037", "113038")
"""Rejected for quality, for the patient's safety, or for a wrong worklist entry.

The end of an archive's own retention period (113039) says nothing against the images, so it hides none.
"""
_TITLE, _CODE_VALUE, _EVIDENCE = "0040A043", "00080100", "0040A375"
_SERIES, _INSTANCES, _INSTANCE_UID = "00081115", "00081199", "00081155"


def rejected_uids(attributes: Attributes) -> tuple[str, ...]:
    """Return the UIDs of the instances that a rejection note names. Any other instance names none."""
    if text_of(attributes, SOP_CLASS) != KEY_OBJECT_SELECTION or not any(
        text_of(title, _CODE_VALUE) in _REJECTIONS for title in items_of(attributes, _TITLE)
    ):
        return ()
    return tuple(
        text_of(instance, _INSTANCE_UID)
        for study in items_of(attributes, _EVIDENCE)
        for series in items_of(study, _SERIES)
        for instance in items_of(series, _INSTANCES)
    )
