"""Let staff move misfiled records to the right patient."""
