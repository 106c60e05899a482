"""Load every error code into the catalogue.

`consilium error` and the generated documentation need this, because they explain codes from modules that they do not
otherwise import.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from consilium.appkit import errors as appkit_errors, plugins
from consilium.cli import errors as cli_errors
from consilium.config import errors as config_errors
from consilium.database import errors as database_errors
from consilium.formats import errors as formats_errors
from consilium.gateway import errors as gateway_errors
from consilium.ingest import errors as ingest_errors
from consilium.ledger import catalogue
from consilium.ledger.errors import Refused
from consilium.testkit import errors as testkit_errors

MODULES: Final = (
    catalogue,
    formats_errors,
    config_errors,
    database_errors,
    appkit_errors,
    ingest_errors,
    gateway_errors,
    testkit_errors,
    cli_errors,
)
"""The modules that declare built-in codes. Each lists them by subject in `AREAS`."""


def load_all(*, skip_broken: bool = False) -> Mapping[str, catalogue.CatalogueEntry]:
    """Return the catalogue with the codes of every package and every installed application.

    Raises:
        Refused: `application.broken`, if an application cannot be loaded and `skip_broken` is false.
    """
    ignored_errors = (Refused,) if skip_broken else ()
    with suppress(*ignored_errors):
        for name in plugins.names():
            with suppress(*ignored_errors):
                plugins.refusals(name)
    return catalogue.CATALOGUE


def complete_code(prefix: str) -> list[str]:
    """Return the error codes that the shell offers for what the user has typed."""
    return sorted(code for code in load_all(skip_broken=True) if code.startswith(prefix.lower()))
