"""Care plans at the gateway: `$apply`, each plan's progress, the team's worklist, and reminders.

A plan is an ordinary record that staff write through the FHIR endpoint. `formats.care_plans` has the rules.
"""
