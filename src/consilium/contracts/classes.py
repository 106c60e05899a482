"""A compatibility alias for `contracts.kernel.classes`, which defines the sensitivity categories."""

from __future__ import annotations

from consilium.contracts.kernel.classes import (
    ADOLESCENT as ADOLESCENT,
    CLASSES as CLASSES,
    CLASSES_MAX as CLASSES_MAX,
    GENERAL as GENERAL,
    GENETICS as GENETICS,
    HIV as HIV,
    NAMES as NAMES,
    PSYCHIATRY as PSYCHIATRY,
    REPRODUCTIVE as REPRODUCTIVE,
    RESTRICTED as RESTRICTED,
    SENSITIVE as SENSITIVE,
    SUBSTANCE_USE as SUBSTANCE_USE,
    VIOLENCE as VIOLENCE,
    ClassCode as ClassCode,
)
