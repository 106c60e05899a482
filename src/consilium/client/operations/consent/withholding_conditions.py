"""Write withheld records into the conditions of denials, of which the ledger indexes only 16 for each patient.

One denial has eight conditions with 64 names each. When few places are left, small earlier denials are packed into
one. `web/portal/withholding/conditions.ts` does the same in the browser.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from consilium.client.crypto.envelope import HeaderFields, reference_tag
from consilium.client.crypto.listing_types import described_type
from consilium.contracts.access.consent import CONSENTS_PER_GRANTEE_MAX, DENY, Consent, Provision
from consilium.contracts.kernel.conditions import PROVISIONS_MAX, REFERENCES_MAX, Condition
from consilium.ledger.codec import UINT_MAX

WITHHELD_PURPOSES: Final = ("HMARKT", "HOPERAT", "HPAYMT", "HRESCH", "PUBHLTH", "TREAT")
"""Every purpose except the patient's own requests."""
DENIALS_WANTED_MAX: Final = CONSENTS_PER_GRANTEE_MAX - 2
"""The other places stay free for the patient's other consents that name no reader."""

Denial = Sequence[Condition]
Name = tuple[bytes, bytes]
"""A record's author, and its hashed name."""


def provisions_for(count: int) -> list[Provision]:
    """Return the provisions of a denial that withholds the records which meet one of `count` conditions."""
    return [
        Provision(min(index, 1), DENY, None, list(WITHHELD_PURPOSES), None, 0, UINT_MAX, conditional=True)
        for index in range(count)
    ]


def is_withholding(stored_consent: Consent) -> bool:
    """Return whether a consent has the form that `withhold` gives it. Its condition is encrypted and is not checked.

    Args:
        stored_consent: A consent from the ledger's state.

    Returns:
        True if all its provisions are denials that withhold selected records.
    """
    return list(stored_consent.provisions) == provisions_for(len(stored_consent.provisions))


def lasting_name(header: HeaderFields) -> bytes | None:
    """Return the hashed name that a record's later versions have too, or None if it has no name."""
    is_address = header.full_url.startswith(("http://", "https://"))
    local_name = f"{described_type(header)}/{header.resource_id}" if header.resource_id else ""
    name = header.full_url if is_address else local_name or header.full_url
    return reference_tag(name) if name else None


def naming(names: Iterable[Name]) -> list[Condition]:
    """Return the fewest conditions that select these records."""
    tags_by_author: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for author, tag in sorted(set(names)):
        tags_by_author[author].append(tag)
    return [
        Condition(0, instances=tags[start : start + REFERENCES_MAX], institutions=[author])
        for author, tags in tags_by_author.items()
        for start in range(0, len(tags), REFERENCES_MAX)
    ]


def names_in(condition: Condition) -> list[Name]:
    """Return the records that a condition lists, or nothing if it selects them by a rule."""
    plain = Condition(condition.provision, instances=condition.instances, institutions=condition.institutions)
    if condition != plain:
        return []
    return [(author, tag) for author in condition.institutions or () for tag in condition.instances or ()]


def as_denials(conditions: Sequence[Condition]) -> list[Denial]:
    """Return the fewest denials that withhold the same records as these conditions."""
    rules = [condition for condition in conditions if not names_in(condition)]
    merged = [*rules, *naming(name for condition in conditions for name in names_in(condition))]
    return [
        [
            replace(condition, provision=index)
            for index, condition in enumerate(merged[start : start + PROVISIONS_MAX])
        ]
        for start in range(0, len(merged), PROVISIONS_MAX)
    ]


def packed(
    earlier: Mapping[bytes, Denial], new: Sequence[Condition], used_count: int
) -> tuple[list[bytes], list[Denial]]:
    """Return the earlier denials to revoke and the denials to grant, if `used_count` places are taken.

    The new conditions come first, in denials of their own if there is room, so that revoking those undoes one choice.
    """
    new_denials = as_denials(new)
    if used_count + len(new_denials) <= DENIALS_WANTED_MAX:
        return [], new_denials
    earlier_conditions = [condition for denial in earlier.values() for condition in denial]
    denials = [*new_denials, *as_denials(earlier_conditions)]
    if used_count - len(earlier) + len(denials) > CONSENTS_PER_GRANTEE_MAX:
        denials = as_denials([*new, *earlier_conditions])
    is_smaller = len(denials) < len(earlier) + len(new_denials)
    return (list(earlier), denials) if is_smaller else ([], new_denials)
