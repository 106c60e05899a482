"""The contracts that redistribute the shares of record encryption keys, and the rules that choose the
new custodians.
"""
