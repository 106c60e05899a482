"""The table of errors classifies every failure of a node or a database."""

from consilium.database.errors import CODES as DATABASE_CODES
from consilium.ledger.catalogue import CATALOGUE
from consilium.runtime.transient_errors import AREAS, CODES, NATURES


def test_every_node_and_database_error_has_an_explicit_entry() -> None:
    node_codes = {code for code in CATALOGUE if code.partition(".")[0] in AREAS}
    assert node_codes
    assert not (node_codes | CODES | DATABASE_CODES) - NATURES.keys()
