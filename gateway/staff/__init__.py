"""What those who work at the institution leave here for a while: a declaration that waits for its second person, what
somebody was writing when they had to go, and what one shift tells the next.

None of it is a record, and none of it is on the ledger. What lies on the disk is sealed to the institution, belongs to
the people whom it names, and ends by itself.
"""
