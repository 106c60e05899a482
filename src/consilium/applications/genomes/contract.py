"""Genomes: a contract without operations, because a genome consists of ordinary records and consents.

A network activates the contract to turn on the application's routes and pages.
"""

from typing import Final

from consilium.contracts.api import Contract

CONTRACT: Final = Contract("genomes", operations=())
