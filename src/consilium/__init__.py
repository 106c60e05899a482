"""A permissioned peer-to-peer ledger for health records. Programs start with `consilium.sdk`.

PYTEST_DONT_REWRITE: a program may import this package before it runs pytest, which finds a plugin here.
"""

from consilium import _aliases

__version__ = "0.3.0"

_aliases.install()
