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
    product_codes = [terminology.Code.of(system, code) for system, code in codings]
    mapped_codes = () if drugs is None else drugs.drug_codes(product_codes)[len(product_codes) :]
    system_aliases = {
        terminology.system_name(url): name for name, url in vaccines.SYSTEMS.items() if name != "snomed"
    }
    codes = [
        vaccines.code_of(system_aliases[drug_code.system], drug_code.code)
        for drug_code in mapped_codes
        if drug_code.system in system_aliases
    ]
    if codes:
        strict.note("Missing vaccine codes were looked up by product in the institution's drug table.")
    return [code for code in codes if code is not None]
