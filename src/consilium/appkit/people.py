"""Find a person's accounts in a transaction or a staff action. A route or a job asks `context.person` instead.

covers = [cover for account in people.person_in(transaction, patient).merged for cover in covers_of(account)]
"""

from __future__ import annotations

from typing import Final

from consilium.client.linking.person import Person
from consilium.database.people import People, person_in

__all__ = ["STORE", "People", "Person", "person_in"]

STORE: Final = "consilium.database.account_links"
"""The module to list in the `after` of a `StoreSchema` whose transactions call `person_in`."""
