"""Calls to institutions' own nodes that other nodes pass on, sealed: a page in a browser talks to one node alone."""
