"""Find where an image lies in the patient, and which of her sides its edges show. Source: DICOM PS3.3, C.7.6.2."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from typing import Final

from consilium.formats.dicom.attributes import Attributes, items_of, text_of, values_of

PATIENT_ORIENTATION: Final = "00200020"
IMAGE_LATERALITY: Final = "00200062"
_POSITION, _ORIENTATION, _LATERALITY = "00200032", "00200037", "00200060"
_SHARED_GROUPS, _ORIENTATION_GROUP, _ANATOMICAL_TYPE = "52009229", "00209116", "00102210"
_FRAME_GROUPS, _ANATOMY_GROUP, _FRAME_LATERALITY = "52009230", "00209071", "00209072"
_DIRECTIONS: Final = ("RL", "AP", "FH")


def position_of(attributes: Attributes) -> float:
    """Return a slice's distance from the origin along its normal, in millimetres, or 0 if that is unknown."""
    origin, cosines = _numbers(attributes, _POSITION, 3), _numbers(attributes, _ORIENTATION, 6)
    if not (origin and cosines):
        return 0.0
    row, column = cosines[:3], cosines[3:]
    normal = (row[axis - 2] * column[axis - 1] - row[axis - 1] * column[axis - 2] for axis in range(3))
    return round(sum(coordinate * share for coordinate, share in zip(origin, normal, strict=True)), 3)


def orientation_of(attributes: Attributes) -> str:
    """Return the patient's directions at the right and the bottom edge, such as `LP`, or an empty text."""
    if text_of(attributes, _ANATOMICAL_TYPE) == "QUADRUPED":
        return ""
    frames = _functional_groups(attributes, _ORIENTATION_GROUP)
    frame_cosines = [_numbers(frame, _ORIENTATION, 6) for frame in frames or [attributes]]
    if any(frame_cosines):
        letters = _agreed(
            _direction(cosines[:3]) + _direction(cosines[3:]) if cosines else "" for cosines in frame_cosines
        )
    else:
        letters = "".join(str(value)[:1] for value in values_of(attributes, PATIENT_ORIENTATION))
    return letters if re.fullmatch(r"[RLAPFH]{2}", letters) else ""


def laterality_of(attributes: Attributes) -> str:
    """Return `R` or `L` if the image shows one of a pair of body parts."""
    frames = _functional_groups(attributes, _ANATOMY_GROUP)
    side = (
        text_of(attributes, IMAGE_LATERALITY)
        or text_of(attributes, _LATERALITY)
        or _agreed(text_of(frame, _FRAME_LATERALITY) for frame in frames)
    )
    return side if side in ("R", "L") else ""


def _functional_groups(attributes: Attributes, tag: str) -> list[Attributes]:
    """Return an enhanced image's shared group, or else each frame's group, which is empty if that frame lacks it."""
    for sequence in (_SHARED_GROUPS, _FRAME_GROUPS):
        groups = [next(iter(items_of(item, tag)), {}) for item in items_of(attributes, sequence)]
        if any(groups):
            return groups
    return []


def _agreed(labels: Iterable[str]) -> str:
    """Return the label that all frames have, or an empty text, because the viewer shows one label on every frame."""
    distinct_labels = set(labels)
    return distinct_labels.pop() if len(distinct_labels) == 1 else ""


def _direction(cosines: list[float]) -> str:
    axis = max(range(3), key=lambda axis: abs(cosines[axis]))
    return _DIRECTIONS[axis][cosines[axis] > 0] if cosines[axis] else ""


def _numbers(attributes: Attributes, tag: str, count: int) -> list[float]:
    values = values_of(attributes, tag)
    are_valid = all(isinstance(value, int | float) and math.fabs(value) < 1e9 for value in values)
    return values if are_valid and len(values) == count else []
