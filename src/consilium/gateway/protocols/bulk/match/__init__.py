"""Patient matching, among the institution's imported patients (`local_match`) and across the network (`network_match`).

Only certain matches are returned, because a wrong match would open another person's chart.
"""
