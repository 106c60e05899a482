"""Patient matching, among the institution's imported patients (`own`) and across the network (`others`).

Only certain matches are returned, because a wrong match would open another person's chart.
"""
