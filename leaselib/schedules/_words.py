from leaselib.schedules._explain import explain_schedule

in_words = explain_schedule  # TEMPORARY
