"""The syntax of HL7 v2: segments, their groups, and the data types of their fields."""
