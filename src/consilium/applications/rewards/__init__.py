"""Rewards for healthy activities, paid as vouchers that members spend at institutions that the programme's funder
approves.
"""
