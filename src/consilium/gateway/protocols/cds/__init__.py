"""Clinical decision support over the network's chart, as a CDS Hooks 2.0 service.

`formats.decision_support` has the rules. This package authenticates the caller, opens the chart, and records overrides.

A client reads a card's kind from `source.topic.code`. The kinds of alert are `allergy`, `duplicate`, `interaction`,
`gene`, `overdue`, `adherence` and `risk`.

A doubtful record weakens an alert. An allergy that only the patient reported raises a warning, and never a critical
alert. A refuted or mistaken allergy raises nothing, and neither does a stopped medication. A past reaction to a drug
still raises a warning after it has resolved.
"""
