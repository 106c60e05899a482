"""Referrals and laboratory orders between members, which consist of ordinary records in the patient's chart.

`collector` finds the institution's own records and the other party's notices, and `refresh` reads the records and
notifies the other party. `effects` changes the inbox and the care relationship, `access` asks the patient, and
`routes` serves the worklists.
"""
