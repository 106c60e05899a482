"""A hospital's own lists of patients, such as a ward's or a clinic's: a Group or a List.

`kept` has the lists as the hospital's system wrote them, `members` says whom one names, and `together` opens their
charts for whoever asks: each patient is decided and logged apart, and who denies is left out without a trace.
"""
