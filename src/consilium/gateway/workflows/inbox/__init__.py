"""The clinicians' inbox.

`collector` queues a check for each ledger event about a followed patient. `checker` runs it: `reader` reads the new
records as the clinician whom `roster` chooses, `notices` describes them, and `delivery` turns them into items.
`deadlines` passes on what is not acknowledged, and `undelivered` what its holders may not see. `routes` serves the
items that `visibility` allows, and `team_routes` changes followers, teams and absences.
"""
