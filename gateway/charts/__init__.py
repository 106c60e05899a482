"""Charts that are open: what askers may read of a patient, in memory for as long as the decisions behind it stand.

chart        what all parts of the endpoint see: entries, an open chart, and who opens one
records      reads a patient's records, by decisions of the ledger
arranging    makes resources of them that refer to each other
keeping      the charts that are open, and what ends with them
watching     closes them when the ledger says so, or says nothing
polling      tells a machine that asks again and again from a person
"""
