"""Countries' prescribing rules, as readable data files that a network's members can adopt by vote.

`form.py` defines the format. The files here are built in, and apply unless the network has adopted others.
"""
