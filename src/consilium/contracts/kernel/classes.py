"""The network's sensitivity categories (classes). Every patient has one compartment for each from enrolment.

The chain identifies only the general compartment, because different rules apply to it: one custodian suffices, and
managing organisations and the default policy can reach it. For the others it holds commitments, which a holder of
the class map (`client.wallet.classes`) can verify. The chain therefore shows at most that a patient has sensitive
records, never of what kind.

The categories follow the law: psychotherapy notes (45 CFR 164.508), substance use disorder records (42 CFR Part 2),
and those that states protect (HIV, reproductive health, genetics, domestic and sexual violence, adolescents'
confidential care). The last category is for other confidential data and for free text that could not be classified.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

CLASSES_MAX: Final = 32

GENERAL: Final = 0
PSYCHIATRY: Final = 1
SUBSTANCE_USE: Final = 2
HIV: Final = 3
REPRODUCTIVE: Final = 4
GENETICS: Final = 5
VIOLENCE: Final = 6
ADOLESCENT: Final = 7
RESTRICTED: Final = 8

NAMES: Final[dict[int, str]] = {
    GENERAL: "general",
    PSYCHIATRY: "psychiatry",
    SUBSTANCE_USE: "substance-use",
    HIV: "hiv",
    REPRODUCTIVE: "reproductive",
    GENETICS: "genetics",
    VIOLENCE: "violence",
    ADOLESCENT: "adolescent-confidential",
    RESTRICTED: "restricted",
}
"""The display name of each sensitivity category."""
CLASSES: Final = tuple(NAMES)
SENSITIVE: Final = CLASSES[1:]

ClassCode = Annotated[int, msgspec.Meta(ge=0, lt=CLASSES_MAX)]
