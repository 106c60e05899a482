"""A permissioned peer-to-peer ledger for health records. Programs start with `consilium.sdk`.

PYTEST_DONT_REWRITE: a program may import this package before it runs pytest, which finds a plugin here.
"""

from importlib import import_module

from consilium import _aliases
from consilium.ledger import catalogue as _catalogue

__version__ = "0.6.0"

_aliases.install()
# A program may raise any documented error code, whichever package declares it.
_catalogue.LOADERS.append(lambda: import_module("consilium.cli.error_catalogue"))
