"""`consilium application`: list the installed applications, and start a new one."""
