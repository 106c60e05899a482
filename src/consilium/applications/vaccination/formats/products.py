"""Find the vaccine codes of a product that a file identifies only by a drug code, such as an NDC."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.applications.vaccination.model import vaccines
from consilium.formats import strict, terminology


def vaccine_codes(
    codings: Iterable[tuple[str, str]], drugs: terminology.Tables | None
) -> list[vaccines.Code]:
    """Return the CVX and ATC codes that the institution's drug tables give for pairs of system and code.

    Raises ValueError if the tables say that the product is not a vaccine.
    """
    given = [terminology.Code.of(system, code) for system, code in codings]
    listed = () if drugs is None else drugs.drug_codes(given)[len(given) :]
    systems = {
        terminology.system_name(url): name for name, url in vaccines.SYSTEMS.items() if name != "snomed"
    }
    found = [vaccines.code_of(systems[one.system], one.code) for one in listed if one.system in systems]
    if found:
        strict.note("Products without a vaccine code got theirs from the institution's drug table.")
    return [one for one in found if one is not None]
