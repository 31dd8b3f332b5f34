"""A job's stored definition, and the options and slots that follow from it."""
