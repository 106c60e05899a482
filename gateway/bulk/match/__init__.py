"""Who somebody is: among the patients whom the institution imported, or on the network.

`own` compares with what the institution knows, `others` reads what the patient shows and official numbers. Only certain
answers are given: a wrong one opens another person's chart.
"""
